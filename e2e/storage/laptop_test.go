package storage

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

// laptop is a client on the swarm's LAN, whose project is in a directory that the nodes see empty.
type laptop struct {
	netns, user    string
	files, visible string
}

// checkout returns a client with a new copy of a project.
func (l laptop) checkout(t *testing.T, files map[string]string) laptop {
	t.Helper()
	l.files, l.visible = t.TempDir(), t.TempDir()
	for name, text := range files {
		l.write(t, name, text)
	}
	return l
}

func (l laptop) write(t *testing.T, name, text string) {
	t.Helper()
	path := filepath.Join(l.files, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o644)); err != nil {
		t.Fatal(err)
	}
}

// shell runs a command line in the project, and returns all that it printed.
func (l laptop) shell(t *testing.T, line string) (string, error) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "nsenter", "--net="+l.netns, "unshare", "-m", "sh", "-ec",
		`mount --bind "$0" "$1"; cd "$1"; `+line, l.files, l.visible)
	cmd.Env = []string{"PATH=" + filepath.Dir(harness.SkepBinary(t)) + ":" + os.Getenv("PATH"), "HOME=" + l.visible, "SKEP_HOST=" + l.user}
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (l laptop) expect(t *testing.T, succeeds bool, line string, want ...string) string {
	t.Helper()
	out, err := l.shell(t, line)
	if succeeds != (err == nil) {
		t.Fatalf("%s: %v\n%s", line, err, out)
	}
	for _, text := range want {
		if !strings.Contains(out, text) {
			t.Fatalf("%s does not print %q:\n%s", line, text, out)
		}
	}
	return out
}

func (l laptop) must(t *testing.T, line string, want ...string) string {
	t.Helper()
	return l.expect(t, true, line, want...)
}

func (l laptop) refused(t *testing.T, line string, want ...string) {
	t.Helper()
	l.expect(t, false, line, want...)
}
