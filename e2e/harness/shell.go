package harness

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// A Shell is the prefix of commands that run in one place. The empty one is this machine.
type Shell []string

// Try runs a script, in which $SOURCE is the root of the source, and returns what it prints.
func (s Shell) Try(t *testing.T, script string) (string, error) {
	t.Helper()
	source, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	c := exec.CommandContext(ctx, "env", s...)
	c.Args = append(c.Args, "bash", "-euo", "pipefail", "-c", script)
	c.Env, c.WaitDelay = append(os.Environ(), "SOURCE="+source), time.Second
	out, err := c.CombinedOutput()
	return string(out), err
}

// Run requires that a script succeeds and prints all the texts.
func (s Shell) Run(t *testing.T, script string, texts ...string) string {
	t.Helper()
	out, err := s.Try(t, script)
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	for _, text := range texts {
		if !strings.Contains(out, text) {
			t.Fatalf("%s: no %q in:\n%s", script, text, out)
		}
	}
	return out
}

// Await repeats a script until it succeeds.
func (s Shell) Await(t *testing.T, script string) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(500 * time.Millisecond) {
		if _, err := s.Try(t, script); err == nil {
			return
		}
	}
	s.Run(t, script)
}
