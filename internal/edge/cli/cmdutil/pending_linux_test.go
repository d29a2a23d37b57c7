package cmdutil

import (
	"io"
	"os"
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
