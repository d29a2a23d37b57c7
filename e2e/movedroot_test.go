package e2e

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/testimage"
)

// TestMovedDataRoot: everything in a data root works at another path.
func TestMovedDataRoot(t *testing.T) {
	t.Parallel()
	testMovedDataRoot(t, skepBinary(t))
}

// testMovedDataRoot has a program write the data root, and this version open it at the new path.
func testMovedDataRoot(t *testing.T, writer string) {
	t.Helper()
	d := newDaemon(t)
	d.program = writer
	former := filepath.Join(d.dir, "former")
	down := func() { run(t, skepBinary(t), "down", "--data-root", former, "--exec-root", d.exec()) }
	move := func(from, to string) {
		t.Helper()
		if err := os.Rename(from, to); err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(func() {
		if _, err := os.Stat(former); t.Failed() && err == nil {
			d.stop(t, syscall.SIGUSR1)
			down()
		}
	})
	d.start(t, "--data-root", former)
	wantMounts := fillDataRoot(t, d, former)
	d.stop(t, syscall.SIGTERM)
	d.program = skepBinary(t)

	move(former, d.data())
	if out, err := try(t, 30*time.Second, d.program, d.args()...); !strings.Contains(out+text(err), "under its former path "+former) {
		t.Errorf("a move while containers run: %s, %v", out, err)
	}
	move(d.data(), former)
	down()
	move(former, d.data())
	if err := os.MkdirAll(former+"/volumes", 0o700); err != nil {
		t.Fatal(err)
	}
	move(d.data()+"/volumes/vol", former+"/volumes/vol")

	d.start(t)
	if out, err := try(t, 30*time.Second, "docker", "-H", "unix://"+d.socket(), "start", "plain"); !strings.Contains(out+text(err), "move "+former+"/volumes/vol/_data to ") {
		t.Errorf("a volume that was left behind: %s, %v", out, err)
	}
	move(former+"/volumes/vol", d.data()+"/volumes/vol")
	if err := os.RemoveAll(former); err != nil {
		t.Fatal(err)
	}
	if log := d.docker(t, "logs", "plain"); !strings.Contains(log, "line ") {
		t.Errorf("the log is %q", log)
	}
	d.docker(t, "start", "plain")
	wantMounts()
	d.wantPIDs(t, 2)
	task := d.docker(t, "ps", "-q", "--filter", "name=web")
	if got := d.docker(t, "exec", task, "cat", "/run/secrets/key", "/data/sub/file"); got != "keptkept" {
		t.Errorf("the task reads %q", got)
	}
	if all := d.docker(t, append([]string{"inspect"}, strings.Fields(d.docker(t, "ps", "-aq"))...)...); strings.Contains(all, former) {
		t.Errorf("containers still name the former path:\n%s", all)
	}
	d.docker(t, "save", "-o", filepath.Join(t.TempDir(), "saved.tar"), "layers")
	if _, err := os.Stat(former); err == nil {
		t.Errorf("%s was created again", former)
	}
}

// fillDataRoot creates a service and a container with every kind of mount that lies in the data root. The function
// that it returns checks the container's.
func fillDataRoot(t *testing.T, d *daemon, root string) (wantMounts func()) {
	t.Helper()
	d.docker(t, "load", "-i", images(t))
	d.docker(t, "swarm", "init")
	d.docker(t, "volume", "create", "vol")
	file := filepath.Join(root, "volumes/vol/_data/sub/file")
	if err := os.Mkdir(filepath.Dir(file), fs.ModePerm); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, []byte("kept"), 0o644); err != nil {
		t.Fatal(err)
	}
	d.docker(t, "create", "--name", "made", testimage.V1)
	d.docker(t, "cp", file, "made:/file")
	d.docker(t, "commit", "made", "layers")
	d.docker(t, "secret", "create", "key", file)
	d.docker(t, "service", "create", "-d", "--name", "web", "--restart-delay", "1s", "--secret", "key", "--mount", "source=vol,target=/data", testimage.V1)
	d.docker(t, "run", "-d", "--name", "plain", "-v", "vol:/data", "--mount", "source=vol,target=/sub,volume-subpath=sub",
		"--mount", "type=image,source=layers,target=/layers", "--mount", "type=image,source="+testimage.V1+",target=/base", testimage.V1, "log")
	d.docker(t, "cp", file, "plain:/own")
	d.wantPIDs(t, 2)
	return func() {
		if got := d.docker(t, "exec", "plain", "cat", "/data/sub/file", "/sub/file", "/layers/file", "/own"); got != strings.Repeat("kept", 4) {
			t.Errorf("the container reads %q", got)
		}
	}
}
