package containerd_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/process"
	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// TestCommit makes images of a container that runs, and of its exported files.
func TestCommit(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := newBench(t, nil).withBusybox(t)
	const script = "echo new > /data/new; rm /data/seed; mkdir /data/dir; chown 7 /data/dir; echo ready; exec sleep 600"
	id := b.run(t, &container.Config{Cmd: []string{"sh", "-c", script}, Env: []string{"A=1"}, Labels: map[string]string{"k": "v"}}, nil)
	for b.logs(t, id) == "" && t.Context().Err() == nil {
		time.Sleep(10 * time.Millisecond)
	}
	made, err := b.Commit(t.Context(), id, true, runtime.NewImage{
		Name: "made", Changes: []string{`ENTRYPOINT ["sh", "-c"]`, `CMD ["cat /data/new; echo $A$B"]`, "ENV B=2"}, Author: "Bee",
		Comment: "as it is",
	})
	if err != nil {
		t.Fatal(err)
	}
	if s := b.state(t, id); s.Status != container.StateRunning {
		t.Errorf("after the commit: %+v", s)
	}
	img, err := b.InspectImage(t.Context(), "made:latest")
	if err != nil || img.ID != made || img.Author != "Bee" || img.Comment != "as it is" || img.Config.Labels["k"] != "v" ||
		len(img.RootFS.Layers) != 2 {
		t.Errorf("%+v, %v", img, err)
	}
	for image, want := range map[string]string{"made": "new\n12", made: "new\n12"} {
		again := b.run(t, &container.Config{Image: image}, nil)
		if code := b.wait(t, again); code != 0 || strings.TrimSpace(b.logs(t, again)) != want {
			t.Errorf("%s: %d, %q", image, code, b.logs(t, again))
		}
	}
	if got := b.output(t, "ls -ln /data | awk 'NR>1 {print $3, $9}'", container.Config{Image: "made", Entrypoint: []string{""}},
		container.HostConfig{}); got != "7 dir\n0 new" {
		t.Errorf("files of the new image: %q", got)
	}

	var files bytes.Buffer
	if err := b.Export(t.Context(), id, &files); err != nil {
		t.Fatal(err)
	}
	imported, err := b.ImportImage(t.Context(), bytes.NewReader(files.Bytes()),
		runtime.NewImage{Name: "flat:1", Changes: []string{"CMD cat /data/new"}})
	if err != nil {
		t.Fatal(err)
	}
	img, err = b.InspectImage(t.Context(), imported)
	if err != nil || !slices.Equal(img.RepoTags, []string{"flat:1"}) || len(img.RootFS.Layers) != 1 {
		t.Errorf("%+v, %v", img, err)
	}
	flat := b.run(t, &container.Config{Image: "flat:1"}, nil)
	if code := b.wait(t, flat); code != 0 || b.logs(t, flat) != "new\n" {
		t.Errorf("imported: %d, %q", code, b.logs(t, flat))
	}
	var saved bytes.Buffer
	if err := b.Save(t.Context(), []string{"made", "flat:1"}, &saved); err != nil {
		t.Error(err)
	}

	for what, archive := range map[string]string{"nothing": "", "text": strings.Repeat("no archive\n", 100)} {
		if _, err := b.ImportImage(t.Context(), strings.NewReader(archive), runtime.NewImage{Name: "bad"}); model.KindOf(err) != model.Invalid {
			t.Errorf("%s: %v", what, err)
		}
	}
	if _, err := b.InspectImage(t.Context(), "bad"); model.KindOf(err) != model.NotFound {
		t.Errorf("an image of no archive: %v", err)
	}
	if _, err := b.Commit(t.Context(), id, false, runtime.NewImage{Name: "UPPER"}); model.KindOf(err) != model.Invalid {
		t.Errorf("wrong name: %v", err)
	}
}

// TestOperationDuringExit acts on a container whose process has exited before the engine knows of it.
func TestOperationDuringExit(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := newBench(t, nil).withBusybox(t)
	for name, operation := range map[string]func(id string) error{
		"commit": func(id string) error {
			_, err := b.Commit(t.Context(), id, true, runtime.NewImage{})
			return err
		},
		"update": func(id string) error {
			return b.Update(t.Context(), id, container.UpdateConfig{Resources: container.Resources{CPUShares: 512}})
		},
	} {
		id := b.run(t, &container.Config{Cmd: []string{"sleep", "600"}}, nil)
		pid, shim := b.state(t, id).Pid, 0
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		_, parent, _ := strings.Cut(string(status), "PPid:")
		_, unparsed := fmt.Sscan(parent, &shim)
		main, missing := process.Find(pid)
		if err := errors.Join(err, unparsed, missing); err != nil || shim <= 1 {
			t.Fatalf("the shim has the PID %d: %v", shim, err)
		}
		err = errors.Join(unix.Kill(shim, unix.SIGSTOP), main.Kill(t.Context()))
		time.AfterFunc(500*time.Millisecond, func() { _ = unix.Kill(shim, unix.SIGCONT) }) // or the test times out
		if err := errors.Join(err, operation(id)); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		b.wait(t, id)
	}
}
