package harness

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"
)

// Run executes a command and returns its standard output; it fails the test on an error.
func Run(t *testing.T, name string, args ...string) string {
	t.Helper()
	out, err := Try(t, 3*time.Minute, name, args...)
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, out)
	}
	return out
}

// Try is like Run, but returns the error. After an error, the output includes standard error.
func Try(t *testing.T, timeout time.Duration, name string, args ...string) (string, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Env = append(os.Environ(), "DOCKER_CONFIG="+os.TempDir(), "DOCKER_HOST=", "DOCKER_CONTEXT=")
	cmd.WaitDelay = 5 * time.Second
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Run(); err != nil {
		return stdout.String() + stderr.String(), fmt.Errorf("%w: %s", err, strings.TrimSpace(stderr.String()))
	}
	return stdout.String(), nil
}

// Eventually calls check until it returns nil, and at least once. After the timeout, it fails the test with the last
// error. Most checks start a process, so it calls them less often during a long wait.
func Eventually(t *testing.T, timeout time.Duration, what string, check func() error) {
	t.Helper()
	for began := time.Now(); ; {
		err := check()
		if err == nil {
			return
		}
		waited := time.Since(began)
		if waited >= timeout {
			t.Fatalf("%s: not within %s: %v", what, timeout, err)
		}
		time.Sleep(min(max(waited/10, 100*time.Millisecond), 500*time.Millisecond, timeout-waited))
	}
}

// Unexpected returns an error that reports out and wraps err, if there is one. It never returns nil.
func Unexpected(out string, err error) error {
	if err != nil {
		return fmt.Errorf("got %q: %w", out, err)
	}
	return fmt.Errorf("got %q", out)
}

// Contains returns an error unless s contains want.
func Contains(s, want string) error {
	if !strings.Contains(s, want) {
		return fmt.Errorf("%q is not in %q", want, s)
	}
	return nil
}

// LastLine returns the last non-empty line of s.
func LastLine(s string) string {
	lines := strings.Split(strings.TrimSpace(s), "\n")
	return lines[len(lines)-1]
}
