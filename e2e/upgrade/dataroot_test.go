package upgrade

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestMovedDataRoot checks that everything in a data root works at another path.
func TestMovedDataRoot(t *testing.T) {
	t.Parallel()
	testMovedDataRoot(t, harness.SkepBinary(t))
}

// TestUpgradeMovedDataRoot moves a data root that an early release has written.
func TestUpgradeMovedDataRoot(t *testing.T) {
	harness.SkipUnlessFull(t)
	testMovedDataRoot(t, harness.ProgramAt(t, release016))
}

// testMovedDataRoot has a program write the data root, and this version open it at the new path.
func testMovedDataRoot(t *testing.T, writer string) {
	t.Helper()
	d := harness.NewDaemon(t)
	d.Program = writer
	former := filepath.Join(d.Dir, "former")
	down := func() {
		harness.Run(t, harness.SkepBinary(t), "down", "--data-root", former, "--exec-root", d.ExecRoot())
	}
	move := func(from, to string) {
		t.Helper()
		if err := os.Rename(from, to); err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(func() {
		if _, err := os.Stat(former); t.Failed() && err == nil {
			d.Stop(t, syscall.SIGUSR1)
			down()
		}
	})
	d.Start(t, "--data-root", former)
	wantMounts := fillDataRoot(t, d, former)
	d.Stop(t, syscall.SIGTERM)
	d.Program = harness.SkepBinary(t)

	move(former, d.DataRoot())
	if out, err := harness.Try(t, 30*time.Second, d.Program, d.Args()...); !strings.Contains(out,
		"under its former path "+former) {
		t.Errorf("a move while containers run: %s, %v", out, err)
	}
	move(d.DataRoot(), former)
	down()
	move(former, d.DataRoot())
	if err := os.MkdirAll(former+"/volumes", 0o700); err != nil {
		t.Fatal(err)
	}
	move(d.DataRoot()+"/volumes/vol", former+"/volumes/vol")

	d.Start(t)
	if out, err := harness.Try(t, 30*time.Second, "docker", "-H", "unix://"+d.Socket(), "start",
		"plain"); !strings.Contains(out, "move "+former+"/volumes/vol/_data to ") {
		t.Errorf("a volume that was left behind: %s, %v", out, err)
	}
	move(former+"/volumes/vol", d.DataRoot()+"/volumes/vol")
	if err := os.RemoveAll(former); err != nil {
		t.Fatal(err)
	}
	if log := d.Docker(t, "logs", "plain"); !strings.Contains(log, "line ") {
		t.Errorf("the log is %q", log)
	}
	d.Docker(t, "start", "plain")
	wantMounts()
	d.WantPIDs(t, 2)
	task := d.Docker(t, "ps", "-q", "--filter", "name=web")
	if got := d.Docker(t, "exec", task, "cat", "/run/secrets/key", "/data/sub/file"); got != "keptkept" {
		t.Errorf("the task reads %q", got)
	}
	if all := d.Docker(t, append([]string{"inspect"}, strings.Fields(d.Docker(t, "ps", "-aq"))...)...); strings.Contains(all, former) {
		t.Errorf("containers still name the former path:\n%s", all)
	}
	d.Docker(t, "save", "-o", filepath.Join(t.TempDir(), "saved.tar"), "layers")
	if _, err := os.Stat(former); err == nil {
		t.Errorf("%s was created again", former)
	}
}

// fillDataRoot creates a service and a container with every kind of mount that is stored in the data root. The
// returned function checks the container's mounts.
func fillDataRoot(t *testing.T, d *harness.Daemon, root string) (wantMounts func()) {
	t.Helper()
	d.Docker(t, "load", "-i", harness.Images(t))
	d.Docker(t, "swarm", "init")
	d.Docker(t, "volume", "create", "vol")
	file := filepath.Join(root, "volumes/vol/_data/sub/file")
	if err := os.Mkdir(filepath.Dir(file), fs.ModePerm); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, []byte("kept"), 0o644); err != nil {
		t.Fatal(err)
	}
	d.Docker(t, "create", "--name", "made", testimage.V1)
	d.Docker(t, "cp", file, "made:/file")
	d.Docker(t, "commit", "made", "layers")
	d.Docker(t, "secret", "create", "key", file)
	d.Docker(t, "service", "create", "-d", "--name", "web", "--restart-delay", "1s", "--secret", "key",
		"--mount", "source=vol,target=/data", testimage.V1)
	d.Docker(t, "run", "-d", "--name", "plain", "-v", "vol:/data", "--mount", "source=vol,target=/sub,volume-subpath=sub",
		"--mount", "type=image,source=layers,target=/layers", "--mount", "type=image,source="+testimage.V1+",target=/base", testimage.V1, "log")
	d.Docker(t, "cp", file, "plain:/own")
	d.WantPIDs(t, 2)
	return func() {
		if got := d.Docker(t, "exec", "plain", "cat", "/data/sub/file", "/sub/file", "/layers/file", "/own"); got != strings.Repeat("kept", 4) {
			t.Errorf("the container reads %q", got)
		}
	}
}
