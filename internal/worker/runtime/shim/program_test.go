package shim

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// runs returns the file that a starter's program runs from, as the kernel sees it.
func runs(t *testing.T, s *sealed, path string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), path, "-c", "readlink /proc/$$/exe; true")
	s.use(cmd)
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return strings.TrimSpace(string(out))
}

func TestProgramRunsFromSealedCopy(t *testing.T) {
	shell, err := exec.LookPath("sh")
	if err != nil {
		t.Skip(err)
	}
	data, err := os.ReadFile(shell)
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "runtime")
	s := new(sealed)
	write := func(content string) {
		t.Helper()
		next := path + ".next" // as package managers replace a program
		if err := os.WriteFile(next, []byte(content), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(next, path); err != nil {
			t.Fatal(err)
		}
	}
	write(string(data))
	if got := runs(t, s, path); !strings.HasPrefix(got, "/memfd:runtime") {
		t.Errorf("the program runs from %s", got)
	}
	first := s.programs[path].copy
	if runs(t, s, path); s.programs[path].copy != first {
		t.Error("the program was copied twice")
	}
	if _, err := first.WriteAt([]byte("x"), 0); err == nil {
		t.Error("the copy can be changed")
	}
	write(string(data) + " ")
	if runs(t, s, path); s.programs[path].copy == first {
		t.Error("the old program runs after an upgrade")
	}
	remove := func() {
		t.Helper()
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
		runs(t, s, path)
	}
	remove()
	write("#!" + shell + "\nexec " + shell + ` "$@"` + "\n")
	if got := runs(t, s, path); strings.HasPrefix(got, "/memfd:") {
		t.Errorf("a script runs from %s", got)
	}
	remove()
}
