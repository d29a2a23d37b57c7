package restic

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"syscall"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/oom"
)

// This file runs restic, and interprets how it has ended.

var (
	// missing matches how restic reports that a repository does not exist.
	missing = regexp.MustCompile(`unable to open config file.*(no such file|(specified (key|bucket)|file|<config/\w*>) does not exist)`)
	// full matches how file systems and servers report that they have no room.
	full = regexp.MustCompile(`(?i)no space left|quota|insufficient storage|storage cap|free (disk|drive) threshold`)
	// unfinished matches the failures after which some versions exit with 0.
	unfinished = regexp.MustCompile(`could not load snapshots|unable to remove \S+ from the repository`)
)

// errLocked is wrapped by the error of a command that another's lock has kept from starting.
var errLocked = errors.New("the repository is locked")

// InterruptedError is the error of a command that Skep has ended.
type InterruptedError struct {
	command string
	cause   error
	// Message is what restic had reported until then, or "".
	Message string
}

// Error implements error.
func (e *InterruptedError) Error() string {
	return strings.TrimSuffix(fmt.Sprintf("restic %s: %v: %s", e.command, e.cause, e.Message), ": ")
}

// Unwrap returns why the command was interrupted.
func (e *InterruptedError) Unwrap() error { return e.cause }

// command is one run of restic.
type command struct {
	args, env []string
	dir       string
	stdin     io.Reader
	stdout    io.Writer
	// stderr, if set, gets a copy of the messages.
	stderr io.Writer
}

// run runs a command. Each run derives the key, which takes half a second, so the locks of runs that have died are only
// removed when they are in the way, or before a stream, which cannot be read twice.
func (r *Repository) run(ctx context.Context, c command) error {
	if c.stdin != nil {
		if !r.isUnlocked.Load() {
			if err := r.unlock(ctx); err != nil {
				return err
			}
		}
		return r.runOnce(ctx, c)
	}
	if err := r.runOnce(ctx, c); !errors.Is(err, errLocked) {
		return err
	}
	if err := r.unlock(ctx); err != nil {
		return err
	}
	return r.runOnce(ctx, c)
}

// unlock removes the locks of runs that have died.
func (r *Repository) unlock(ctx context.Context) error {
	err := r.runOnce(ctx, command{args: []string{"unlock"}})
	r.isUnlocked.Store(err == nil)
	return err
}

func (r *Repository) runOnce(ctx context.Context, c command) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	if stream, ok := c.stdin.(io.Closer); ok {
		defer context.AfterFunc(ctx, func() { _ = stream.Close() })() // Wait does not return while a read blocks
	}
	cmd := exec.CommandContext(ctx, "restic", slices.Concat(r.options, c.args)...)
	var stderr tail
	cmd.Dir, cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.Env = c.dir, c.stdin, c.stdout, &stderr, append(r.environment(), c.env...)
	if c.stderr != nil {
		cmd.Stderr = io.MultiWriter(&stderr, c.stderr)
	}
	cmd.Cancel, cmd.WaitDelay = func() error { return cmd.Process.Signal(os.Interrupt) }, stopGrace
	// The signal is sent when the thread ends, so that must not happen before the daemon does.
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGINT}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	watch := oom.NewWatch()
	err := cmd.Start()
	if err == nil {
		_ = oom.SetScore(cmd.Process.Pid, oom.First) // in place of the daemon's, which is below that of tasks; it may have ended
		go func() {
			if stalls(ctx, cmd.Process.Pid, r.StallTimeout) {
				cancel(c.stalled(r.StallTimeout))
			}
		}()
		err = cmd.Wait()
	}
	_, _ = stderr.Write(r.sshMessages()) // it never fails
	stderr = r.redacted(stderr)
	switch name, text := c.args[0], stderr.String(); {
	case err == nil && unfinished.MatchString(text):
		return fmt.Errorf("restic %s: %s", name, text)
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return r.withAdvice(name, &InterruptedError{name, context.Cause(ctx), text})
	case watch.Killed(cmd.ProcessState):
		return fmt.Errorf("restic %s was killed: out of memory on the node. Free some memory, and try again", name)
	default:
		return r.withAdvice(name, r.failure(name, err, text))
	}
}

// failure returns the error of a command that has failed with some messages.
func (r *Repository) failure(name string, err error, text string) error {
	switch exit, _ := errors.AsType[*exec.ExitError](err); {
	case exit == nil:
		return fmt.Errorf("restic %s: %w", name, err)
	case exit.ExitCode() == exitIncomplete && name == "backup":
		return fmt.Errorf("%w: %s", ErrIncomplete, text)
	case exit.ExitCode() == exitLocked || strings.Contains(text, "repository is already locked"):
		return fmt.Errorf("restic %s: %w: %s", name, errLocked, text)
	case exit.ExitCode() == exitWrongPassword || strings.Contains(text, "wrong password"):
		return model.Errorf(model.Denied, "the repository %s was made with another recovery key", r.location())
	case exit.ExitCode() == exitNoRepository || missing.MatchString(text):
		return model.Errorf(model.NotFound, "there is no repository at %s", r.location())
	default:
		return fmt.Errorf("restic %s: %w: %s", name, err, text)
	}
}

// withAdvice adds the next step to the error of a command that has found the target full, and not the node's own disk.
func (r *Repository) withAdvice(name string, err error) error {
	stores := slices.Contains([]string{"init", "backup", "tag"}, name)
	if stores && full.MatchString(err.Error()) && !strings.Contains(err.Error(), r.work) {
		return fmt.Errorf("%w. The target is full: free some space with `skep backup prune`", err)
	}
	return err
}
