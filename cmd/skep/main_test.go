package main

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/sim/slow"
)

func TestMain(m *testing.M) {
	if os.Getenv("SKEP_TEST_RUN") != "" {
		os.Exit(run())
	}
	os.Exit(m.Run())
}

// TestSignalsEndACommandThatReads: a command that waits for its input does not look at its
// context.
func TestSignalsEndACommandThatReads(t *testing.T) {
	executable, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	for _, signal := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM} {
		for _, args := range []string{"secret rotate key", "deploy -", "recover --unlock-key -"} {
			t.Run(signal.String()+" "+args, func(t *testing.T) {
				if args == "deploy -" {
					slow.Skip(t)
				}
				in, out, err := os.Pipe()
				if err != nil {
					t.Fatal(err)
				}
				defer in.Close()
				defer out.Close()
				if _, err := out.WriteString("begun"); err != nil {
					t.Fatal(err)
				}
				c := exec.CommandContext(t.Context(), executable, strings.Fields(args)...)
				c.Env, c.Stdin = append(os.Environ(), "SKEP_TEST_RUN=1"), in
				if err := c.Start(); err != nil {
					t.Fatal(err)
				}
				awaitReader(t, in)
				if err := c.Process.Signal(signal); err != nil {
					t.Fatal(err)
				}
				err = c.Wait()
				exit, ok := errors.AsType[*exec.ExitError](err)
				if !ok || exit.ExitCode() != 130 {
					t.Errorf("got %v, want exit status 130", err)
				}
			})
		}
	}
}

// awaitReader waits until the pipe has been drained.
func awaitReader(t *testing.T, pipe *os.File) {
	t.Helper()
	for {
		left, err := unix.IoctlGetInt(int(pipe.Fd()), unix.TIOCINQ)
		if err != nil {
			t.Fatal(err)
		}
		if left == 0 {
			return
		}
		select {
		case <-t.Context().Done():
			t.Fatal("the command does not read its input")
		case <-time.After(5 * time.Millisecond):
		}
	}
}
