package cmdutil

import (
	"io"
	"os"
	"os/exec"
	"testing"
)

func TestHasInput(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	a := &App{Env: Env{In: r}}
	if a.HasInput() {
		t.Error("an idle pipe counts as input")
	}
	if _, err := w.WriteString("data"); err != nil || w.Close() != nil || !a.HasInput() {
		t.Errorf("a pipe with data does not count as input: %v", err)
	}
	if data, _ := io.ReadAll(r); string(data) != "data" || a.HasInput() {
		t.Errorf("the pipe had %q, and has more: %t", data, a.HasInput())
	}
	for path, want := range map[string]bool{os.DevNull: false, "input.go": true} {
		f, err := os.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		if got := (&App{Env: Env{In: f}}).HasInput(); got != want {
			t.Errorf("%s counts as input: %t", path, got)
		}
		_ = f.Close() // only read
	}
}

// TestHasInputInPipeline runs itself after a command that is still silent, as pg_dump is while it connects.
func TestHasInputInPipeline(t *testing.T) {
	const variable = "SKEP_TEST_IN_PIPELINE"
	if os.Getenv(variable) != "" {
		if !(&App{Env: Env{In: os.Stdin}}).HasInput() {
			t.Error("the output of a slow command does not count as input")
		}
		return
	}
	// The FIFO keeps the writer alive, and silent, until the test has looked.
	const script = `mkfifo "$1/f" && cat "$1/f" | { sleep 0.1; timeout 60 "$0" -test.run '^TestHasInputInPipeline$' 3>"$1/f"; }`
	c := exec.CommandContext(t.Context(), "sh", "-c", script, os.Args[0], t.TempDir())
	c.Env = append(os.Environ(), variable+"=1")
	if out, err := c.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}
