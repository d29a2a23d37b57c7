package interop

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// composeHost is a Docker Engine with Compose, and a Skep node that shares its files.
type composeHost struct {
	s      *harness.Swarm
	docker *dockerEngine
	dir    string // has a directory for each project
}

func newComposeHost(t *testing.T, workers int) *composeHost {
	t.Helper()
	if _, err := exec.LookPath("docker-compose"); err != nil {
		t.Skip("no docker-compose: run make interop with micromamba")
	}
	s := harness.NewSwarm(t, 1, workers)
	h := &composeHost{s: s, docker: addDocker(t, s, "d1"), dir: t.TempDir()}
	s.Docker(t, "d1", "load", "-i", harness.Images(t))
	return h
}

// write creates a file below the directory of the projects, in a directory to which every user may write.
func (h *composeHost) write(t *testing.T, name, text string) {
	t.Helper()
	file := filepath.Join(h.dir, name)
	err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.Chmod(filepath.Dir(file), 0o777),
		os.WriteFile(file, []byte(text), 0o644), os.Chmod(file, 0o666))
	if err != nil {
		t.Fatal(err)
	}
}

func (h *composeHost) read(t *testing.T, name string) string {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(h.dir, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

func (h *composeHost) compose(t *testing.T, project string, args ...string) string {
	t.Helper()
	return harness.Run(t, "docker-compose",
		append([]string{"-H", "unix://" + h.docker.node.Socket, "--project-directory", filepath.Join(h.dir, project)}, args...)...)
}

func (h *composeHost) importArgs(t *testing.T, flags string) []string {
	t.Helper()
	return append([]string{"-H", "unix://" + h.s.Node(t, "m1").Socket, "import", "unix://" + h.docker.node.Socket, "--yes"},
		strings.Fields(flags)...)
}

// importing runs `skep import`, which must succeed and print the texts.
func (h *composeHost) importing(t *testing.T, flags string, texts ...string) string {
	t.Helper()
	out, err := harness.Try(t, 10*time.Minute, harness.SkepBinary(t), h.importArgs(t, flags)...)
	t.Logf("skep import %s\n%s", flags, out)
	if err != nil {
		t.Fatal(err)
	}
	wantTexts(t, out, texts...)
	return out
}

// refused runs `skep import`, which must fail with the texts and leave Docker's containers running.
func (h *composeHost) refused(t *testing.T, flags string, texts ...string) {
	t.Helper()
	before := h.running(t, "d1")
	out, err := harness.Try(t, time.Minute, harness.SkepBinary(t), h.importArgs(t, flags)...)
	if after := h.running(t, "d1"); err == nil || after != before {
		t.Fatalf("skep import %s: %v; Docker runs %q, and ran %q\n%s", flags, err, after, before, out)
	}
	wantTexts(t, out, texts...)
}

// killAt runs `skep import`, and kills it once it has printed a line that starts with a text.
func (h *composeHost) killAt(t *testing.T, flags, text string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, harness.SkepBinary(t), h.importArgs(t, flags)...)
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd.Stderr = cmd.Stdout
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	var printed strings.Builder
	found := false
	for lines := bufio.NewScanner(out); !found && lines.Scan(); {
		fmt.Fprintln(&printed, lines.Text())
		found = strings.HasPrefix(lines.Text(), text)
	}
	cancel()
	if err := cmd.Wait(); !found {
		t.Fatalf("skep import %s ended before %q: %v\n%s", flags, text, err, &printed)
	}
}

// running returns the names of the containers that run on a node.
func (h *composeHost) running(t *testing.T, node string) string {
	t.Helper()
	return sortLines(h.s.Docker(t, node, "ps", "--format", "{{.Names}}"))
}

// reboot cuts the power of both engines, and starts them again.
func (h *composeHost) reboot(t *testing.T) {
	t.Helper()
	if err := h.docker.kill(t.Context()); err != nil {
		t.Fatal(err)
	}
	h.s.Dev(t, "kill", "m1", "--containers")
	h.docker.start(t, engineFiles(t))
	h.s.Dev(t, "start", "m1")
	h.s.WantReady(t, "m1", "m1")
}

// deploy runs `skep deploy` in the directory of a project.
func (h *composeHost) deploy(t *testing.T, project string, flags ...string) string {
	t.Helper()
	return harness.Run(t, "sh", append([]string{
		"-c", `cd "$0" && exec "$@" 2>&1`, filepath.Join(h.dir, project), harness.SkepBinary(t), "-H", "unix://" + h.s.Node(t, "m1").Socket, "deploy",
	}, flags...)...)
}
