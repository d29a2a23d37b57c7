package agent

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// optionsOf returns the service options that a task's existing container was created with.
func optionsOf(task *api.Task) *containeropt.Options {
	o, err := containeropt.ReadOptions(task.GetServiceAnnotations().GetLabels())
	if err != nil { // created by a version that supports other options
		return new(containeropt.Options)
	}
	return o
}

func preStop(task *api.Task) []containeropt.Hook { return optionsOf(task).PreStop }

// postStart runs the service's post_start hooks in a newly started container, and stops the container if one fails.
// If the daemon restarts partway, the hooks start over, so one may run twice. They never rerun once all have
// finished, which is recorded by the PID in the task's status.
func (m *managed) postStart(ctx context.Context, task *api.Task, id string) error {
	hooks := optionsOf(task).PostStart
	if len(hooks) == 0 || m.status().GetContainer().GetPid() != 0 {
		return nil
	}
	m.reportProgress("running post_start hooks")
	failed := m.runHooks(ctx, "post_start", id, hooks)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	c, err := m.w.cfg.Engine.Inspect(ctx, id)
	if err != nil {
		return err
	}
	switch {
	case !c.State.Running && c.State.ExitCode != 0:
		return nil // the exit status is more informative than the hook's error
	case failed == nil:
		s := newStatus(m.status(), api.TaskState_STARTING, m.w.cfg.Clock())
		s.RuntimeStatus = containerStatus(c)
		m.record(s)
		return nil
	case c.State.Running:
		if err := m.w.cfg.Engine.Stop(ctx, id, "", nil); err != nil && !errors.Is(err, runtime.ErrNotModified) {
			return err
		}
	}
	return failed
}

// end runs the pre_stop hooks and then signals the task's container, all within the grace period. A hook failure is
// returned as a warning; the container is stopped regardless.
func (m *managed) end(ctx context.Context, task *api.Task, id string) (warning, err error) {
	var left *time.Duration // nil is the whole grace period
	if hooks := preStop(task); len(hooks) > 0 {
		if m.stopBy.IsZero() { // else they have run
			warning = m.beforeStop(ctx, task, id, hooks)
		}
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		rest := max(0, time.Until(m.stopBy))
		left = &rest
	}
	if err := m.w.cfg.Engine.Stop(ctx, id, "", left); err != nil && !errors.Is(err, runtime.ErrNotModified) {
		return warning, err
	}
	return warning, nil
}

// beforeStop starts the grace period and runs the hooks. It returns the failure of a hook.
func (m *managed) beforeStop(ctx context.Context, task *api.Task, id string, hooks []containeropt.Hook) error {
	grace := gracePeriod(task)
	m.stopBy = time.Now().Add(grace)
	// Reserve part of the grace period for the stop signal, however long the hooks take.
	limited, cancel := context.WithDeadline(ctx, m.stopBy.Add(-grace/5))
	defer cancel()
	failed := m.runHooks(limited, "pre_stop", id, hooks)
	if limited.Err() != nil {
		failed = fmt.Errorf("pre_stop hook took longer than four fifths of the grace period, %s", grace)
	}
	if kind := model.KindOf(failed); failed == nil || kind == model.Conflict || kind == model.NotFound { // the container ended by itself
		return nil
	}
	m.log.Warn("pre_stop hook failed", slog.Any("error", failed))
	return failed
}

// runHooks runs hooks one after the other until one fails.
func (m *managed) runHooks(ctx context.Context, when, id string, hooks []containeropt.Hook) error {
	for _, h := range hooks {
		if err := m.w.runCommand(ctx, when+" hook", id, h, nil); err != nil {
			return err
		}
	}
	return nil
}

// runCommand runs a command in a container. Errors begin with what, and end with the command's output, less what
// goes to stdout if that is not nil.
func (w *worker) runCommand(ctx context.Context, what, id string, h containeropt.Hook, stdout io.Writer) error {
	exec, err := w.cfg.Engine.ExecCreate(ctx, id, &container.ExecCreateRequest{
		Cmd: h.Command, User: h.User, WorkingDir: h.WorkingDir, Env: h.Environment, Privileged: h.Privileged,
		AttachStdout: true, AttachStderr: true,
	})
	out, whole := new(tail), stdout != nil
	if !whole {
		stdout = out
	}
	if err == nil {
		err = w.cfg.Engine.ExecStart(ctx, exec, runtime.Stdio{Stdout: stdout, Stderr: out, Whole: whole})
	}
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	ended, err := w.cfg.Engine.ExecInspect(ctx, exec)
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	if code := ended.ExitCode; code != nil && *code != 0 {
		return exitError(what, *code, w.quoteOutput(ctx, id, out.String()))
	}
	if ended.ExitCode == nil && whole { // its output may be incomplete
		return errors.New(what + " has not reported an exit status")
	}
	return nil
}

// quoteOutput quotes the output of a command in a task's container without the task's secrets. It returns "" if these
// are unknown.
func (w *worker) quoteOutput(ctx context.Context, id, output string) string {
	c, err := w.cfg.Engine.Inspect(ctx, id)
	if err != nil || c.Config == nil {
		return ""
	}
	task := w.task(c.Config.Labels[model.TaskIDLabel])
	secrets, known := w.secretValues(task)
	if task == nil || !known {
		return ""
	}
	return lifecycle.Quote(output, secrets)
}

func exitError(what string, code int, output string) error {
	return reason.WithOutput(fmt.Sprintf("%s exited with status %d", what, code), output)
}

// maxTail bounds the output of a command that is kept, in bytes. It is far more than an error quotes, so that a secret
// in the quotation is whole when it is redacted.
const maxTail = 16 << 10

// tail keeps the last bytes written to it. It may be written to from several goroutines.
type tail struct {
	mu sync.Mutex
	b  []byte
}

func (t *tail) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.b = append(t.b, p[max(0, len(p)-maxTail):]...)
	t.b = t.b[max(0, len(t.b)-maxTail):]
	return len(p), nil
}

func (t *tail) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return strings.TrimSpace(strings.ToValidUTF8(string(t.b), ""))
}
