package servicecmd

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/task/jobs"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

const (
	runPollInterval = 200 * time.Millisecond
	// runOutageLimit is how long `skep run` waits for a manager that does not answer, as during a leader change.
	runOutageLimit = 2 * time.Minute
	// cancelTimeout bounds the attempt to cancel a command that cannot start.
	cancelTimeout = 5 * time.Second
)

// runWatch prints the output of a run until it ends: from an attachment to its container, or else from its logs.
type runWatch struct {
	app     *cmdutil.App
	docker  *client.Client
	started *skepv1.StartRunResponse
	attach  *skepv1.CommandAttachment // nil if the run does not wait for an attachment
	waiting string                    // the last reason for waiting that was printed

	stream *commandStream      // nil until it has attached
	logs   map[string]*taskLog // by task ID

	mu sync.Mutex // guards the app's output
}

// wait returns the result of the run as the command's error.
func (w *runWatch) wait(ctx context.Context) error {
	watch, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var following sync.WaitGroup
	run, err := w.poll(watch, func(t *skepv1.JobTask) (err error) {
		switch {
		case t.GetAttachTo() != "" && w.stream == nil:
			w.stream, err = w.attachTo(watch, t.GetAttachTo(), stop)
			if errdefs.IsNotFound(err) || errdefs.IsConflict(err) { // the manager lags, or the run will report why it has ended
				return nil
			}
		case t.GetAttachTo() == "" && t.GetStarted() && w.logs[t.GetId()] == nil:
			log := new(taskLog)
			w.logs[t.GetId()] = log
			following.Go(func() { _ = w.print(watch, t.GetId(), log, true) }) // finishLogs prints what an error has left
		}
		return err
	})
	var incomplete error
	if w.stream != nil {
		incomplete = w.stream.finish(run)
	}
	if err != nil && watch.Err() != nil {
		err = context.Cause(watch)
	}
	stop(nil)
	following.Wait()
	if err != nil {
		return w.abandon(ctx, err)
	}
	if w.stream == nil {
		incomplete = w.finishLogs(ctx, run)
	}
	return w.result(run, incomplete)
}

// abandon adds to an error what becomes of a run that is no longer watched.
func (w *runWatch) abandon(ctx context.Context, err error) error {
	name := w.started.GetServiceName()
	switch {
	case refused(err):
		return err
	case w.attach != nil && w.stream == nil && len(w.logs) == 0:
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cancelTimeout) // also after an interrupt
		defer cancel()
		_, _ = skepclient.New(w.docker).CancelRun(ctx, w.started.GetServiceId()) // otherwise its node gives it up
		return cmdutil.Unfinished(err, "the command was canceled: see `skep runs "+name+"`")
	case w.attach.GetInput():
		return cmdutil.Unfinished(err, "the output is incomplete, and the command is killed unless it has received all its input: "+
			"see `skep runs "+name+"`")
	}
	return cmdutil.Unfinished(err,
		fmt.Sprintf("the output is incomplete, and the run continues: see `skep runs %s`, or stop it with `skep run --cancel %[1]s`", name))
}

// result returns the error for a run that has ended. incomplete says why its output was not printed as it was written.
func (w *runWatch) result(run *skepv1.JobRun, incomplete error) error {
	ending := fmt.Sprintf("job %s: %s", w.started.GetServiceName(), jobs.Describe(run))
	code := int(run.GetExitCode())
	switch {
	case run.GetState() == jobs.Succeeded && incomplete == nil:
		return nil
	case run.GetState() == jobs.Succeeded:
		return fmt.Errorf("%s, but its output is incomplete: %w", ending, incomplete)
	case code > 0 && len(startedTasks(run)) > 0:
	case strings.Contains(run.GetReason(), "executable file not found"):
		code = 127 // as docker run and shells
	default:
		return errors.New(ending)
	}
	if incomplete != nil && run.GetExitCode() > 0 {
		w.say("the output is incomplete: %v", incomplete)
	}
	w.say("%s", ending)
	return cmdutil.ExitError{Code: code}
}

// poll returns the run once it has ended, and until then passes its tasks to visit again and again.
func (w *runWatch) poll(ctx context.Context, visit func(*skepv1.JobTask) error) (*skepv1.JobRun, error) {
	name, number := w.started.GetServiceName(), w.started.GetNumber()
	for answered := time.Now(); ; {
		list, err := skepclient.New(w.docker).ListRuns(ctx, w.started.GetServiceId())
		switch {
		case err == nil:
			answered = time.Now()
		case ctx.Err() != nil || refused(err) || time.Since(answered) > runOutageLimit:
			return nil, fmt.Errorf("follow run %d of job %s: %w", number, name, cmdutil.Unreachable(w.docker, err))
		}
		for _, run := range list.GetRuns() {
			if run.GetNumber() != number {
				continue
			}
			if run.GetEnded() != nil {
				return run, nil
			}
			for _, t := range run.GetTasks() {
				if err := visit(t); err != nil {
					return nil, err
				}
				if why := t.GetWaiting(); why != "" && why != w.waiting && run.GetState() == jobs.Running {
					w.waiting = why
					w.say("job %s waits: %s", name, why)
				}
			}
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(runPollInterval):
		}
	}
}

// refused reports whether a manager has answered that a request cannot succeed.
func refused(err error) bool {
	answer, ok := errors.AsType[*skepclient.Error](err)
	return ok && answer.StatusCode < http.StatusInternalServerError
}

func (w *runWatch) say(format string, values ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	_, _ = fmt.Fprintf(w.app.Err, format+"\n", values...) // a write error cannot be reported
}
