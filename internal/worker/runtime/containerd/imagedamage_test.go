package containerd_test

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/moby/moby/api/types/container"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/sim/slow"
)

// cutPower ends the engine and its containerd, so that files can be changed below both.
func (b *bench) cutPower(t *testing.T) {
	t.Helper()
	pid := b.containerdPID(t)
	b.stop()
	if err := unix.Kill(pid, unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	until(t, "containerd ends", func() bool { return unix.Kill(pid, 0) != nil })
}

// A damaged image is reported as missing, hides no other image, and is intact after it is loaded again. Its containers
// are unaffected.
func TestDamagedImage(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := newBench(t, nil).withBusybox(t)
	other := busybox(t, v1.Config{Cmd: []string{"sh"}, Labels: map[string]string{"another": "one"}})
	if _, err := b.Load(t.Context(), archive(t, "other:latest", other)); err != nil {
		t.Fatal(err)
	}
	runs := b.run(t, &container.Config{Cmd: []string{"sleep", "1000"}}, nil)
	img := busybox(t, v1.Config{Cmd: []string{"sh"}})
	config, err := img.ConfigName()
	if err != nil {
		t.Fatal(err)
	}
	for _, harm := range []struct {
		name string
		do   func(path string, whole []byte) error
	}{
		{"cut", func(path string, whole []byte) error { return os.Truncate(path, int64(len(whole)/2)) }},
		{"emptied", func(path string, _ []byte) error { return os.Truncate(path, 0) }},
		{"one bit", func(path string, whole []byte) error {
			changed := bytes.Clone(whole)
			changed[len(changed)/2] ^= 1
			return os.WriteFile(path, changed, 0o400)
		}},
		{"removed", func(path string, _ []byte) error { return os.Remove(path) }},
	} {
		b.cutPower(t)
		path := filepath.Join(b.cfg.Root, "containerd/root/io.containerd.content.v1.content/blobs/sha256", config.Hex)
		whole, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if err := harm.do(path, whole); err != nil {
			t.Fatal(err)
		}
		b.start(t)
		if list, err := b.ListImages(t.Context()); err != nil || len(list) != 1 || list[0].RepoTags[0] != "other:latest" {
			t.Errorf("%s: images %+v, %v", harm.name, list, err)
		}
		if _, err := b.InspectImage(t.Context(), "busybox"); model.KindOf(err) != model.NotFound {
			t.Errorf("%s: the damaged image: %v", harm.name, err)
		}
		b.withBusybox(t).output(t, "true", container.Config{}, container.HostConfig{})
		if s := b.state(t, runs); !s.Running {
			t.Errorf("%s: %+v", harm.name, s)
		}
	}
	if err := b.Kill(t.Context(), runs, "KILL"); err != nil {
		t.Fatal(err)
	}
	b.wait(t, runs)
	if err := b.Start(t.Context(), runs); err != nil {
		t.Errorf("start of a container whose image was damaged: %v", err)
	}
}

// A damaged layer that no container needs is not exported, and can be loaded again.
func TestDamagedLayer(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := newBench(t, nil).withBusybox(t)
	layers, err := busybox(t, v1.Config{Cmd: []string{"sh"}}).Layers()
	if err != nil {
		t.Fatal(err)
	}
	digest, err := layers[0].Digest()
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(b.cfg.Root, "containerd/root/io.containerd.content.v1.content/blobs/sha256", digest.Hex)
	if err := os.Truncate(path, 100_000); err != nil {
		t.Fatal(err)
	}
	b.output(t, "true", container.Config{}, container.HostConfig{})
	for range 2 { // the second time it is not there
		if err := b.Save(t.Context(), []string{"busybox"}, io.Discard); err == nil || !strings.Contains(err.Error(), "load the image again") {
			t.Errorf("saved with a damaged layer: %v", err)
		}
	}
	if err := b.withBusybox(t).Save(t.Context(), []string{"busybox"}, io.Discard); err != nil {
		t.Error(err)
	}
}
