package servicecmd

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/task/jobs"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

const (
	runPollInterval = 200 * time.Millisecond
	// runOutageLimit is how long `skep run` waits for a manager that does not answer, as during a leader change.
	runOutageLimit = 2 * time.Minute
)

func runCommand(a *cmdutil.App) *cobra.Command {
	var detach, noEntrypoint, cancel bool
	c := &cobra.Command{
		Use:   "run SERVICE [-- COMMAND…]",
		Short: "Run a scheduled job now, or a command with the settings of a service",
		Long: `Without a command, start a run of a scheduled job now, even if its schedule is paused.

With a command, run it once in a new container with the image, environment, secrets, mounts, networks and
policies of any service, but without its ports, DNS names and health check. As in docker run, the command
is passed to the entrypoint. It gets no input, is never retried, and is removed an hour after it ends.

Both forms print the output and exit with the exit code of the container. If skep run is interrupted, the
run continues.

With --cancel, stop the run in progress of a scheduled job or a one-off command, and wait until its tasks
have stopped. The schedule continues, and a run that waits starts next.`,
		Example: `  skep run shop_report
  skep run shop_web -- ./migrate --all
  skep run --no-entrypoint shop_web -- ls /data
  skep run --cancel shop_report`,
		Args: cmdutil.Args(1, -1),
		RunE: func(c *cobra.Command, given []string) error {
			request := cmdutil.With((*skepclient.Client).StartRun, given[0])
			switch dash := c.ArgsLenAtDash(); {
			case cancel && (len(given) > 1 || noEntrypoint):
				return errors.New("--cancel takes only the name of a job: skep run --cancel SERVICE")
			case cancel:
				return cancelRun(c.Context(), a, given[0], detach)
			case dash == 1 && len(given) > 1:
				request = cmdutil.With((*skepclient.Client).RunCommand,
					&skepv1.RunCommandRequest{ServiceId: given[0], Command: given[1:], NoEntrypoint: noEntrypoint})
			case dash >= 0 || len(given) > 1 || noEntrypoint:
				return errors.New("write the command after the service and two dashes: skep run SERVICE -- COMMAND")
			}
			started, err := cmdutil.Call(c.Context(), a, request)
			if err != nil {
				return err
			}
			if !warnOfInput(a) {
				defer warnOfInput(a) // a slow writer has had the time of the run
			}
			if detach {
				return a.PrintResponse(started, func() error {
					a.Infof("requested run %d of job %s: see `skep runs %[2]s`", started.GetNumber(), started.GetServiceName())
					return nil
				})
			}
			d, err := a.Manager(c.Context())
			if err != nil {
				return err
			}
			w := &runWatch{app: a, docker: d, started: started, tasks: map[string]*taskOutput{}}
			return w.wait(c.Context())
		},
	}
	c.Flags().BoolVar(&cancel, "cancel", false, "stop the run in progress instead of starting one")
	c.Flags().BoolVarP(&detach, "detach", "d", false, "do not wait for the run")
	c.Flags().BoolVar(&noEntrypoint, "no-entrypoint", false, "run the command itself instead of passing it to the entrypoint")
	return c
}

// warnOfInput warns if standard input has data, and reports whether it did.
func warnOfInput(a *cmdutil.App) bool {
	hasInput := a.HasInput()
	if hasInput {
		a.Warn("the command gets no standard input: to send it to a running task, use `skep exec -i SERVICE COMMAND`")
	}
	return hasInput
}

// cancelRun stops the run in progress of a job. Unless detach is set, it returns when the run has ended.
func cancelRun(ctx context.Context, a *cmdutil.App, service string, detach bool) error {
	canceled, err := cmdutil.Call(ctx, a, cmdutil.With((*skepclient.Client).CancelRun, service))
	if err != nil {
		return err
	}
	name, number := canceled.GetServiceName(), canceled.GetNumber()
	result := fmt.Sprintf("run %d is stopping: see `skep runs %s`", number, name)
	if !detach {
		d, err := a.Manager(ctx)
		if err != nil {
			return err
		}
		started := &skepv1.StartRunResponse{ServiceId: canceled.GetServiceId(), ServiceName: name, Number: number}
		run, err := (&runWatch{app: a, docker: d, started: started}).poll(ctx, func(string) {})
		if err != nil {
			return cmdutil.Unfinished(err, result)
		}
		result = jobs.Describe(run)
	}
	return a.PrintResponse(canceled, func() error {
		a.Infof("job %s: %s", name, result)
		return nil
	})
}

// runWatch prints the output of a run until it ends.
type runWatch struct {
	app     *cmdutil.App
	docker  *client.Client
	started *skepv1.StartRunResponse
	waiting string // the last reason for waiting that was printed

	tasks map[string]*taskOutput

	mu sync.Mutex // guards the app's output
}

// taskOutput is what has been printed of one task.
type taskOutput struct {
	// position and time are those of the last line.
	position string
	time     time.Time
}

// wait returns the result of the run as the command's error.
func (w *runWatch) wait(ctx context.Context) error {
	name := w.started.GetServiceName()
	follow, stop := context.WithCancel(ctx)
	var following sync.WaitGroup
	run, err := w.poll(ctx, func(id string) {
		out := new(taskOutput)
		w.tasks[id] = out
		// After an error, the read below prints the remaining lines.
		following.Go(func() { _ = w.print(follow, id, out, true) })
	})
	stop()
	following.Wait()
	if ctx.Err() != nil || err != nil && !refused(err) {
		w.say("the run continues: see `skep runs %s`, or stop it with `skep run --cancel %[1]s`", name)
	}
	if err != nil {
		return err
	}
	for _, id := range startedTasks(run) {
		if err := w.print(ctx, id, w.tasks[id], false); err != nil {
			w.say("the output of task %s may be incomplete: %v", id, err)
		}
	}
	switch code := int(run.GetExitCode()); {
	case run.GetState() == jobs.Succeeded:
		return nil
	case code > 0 && len(startedTasks(run)) > 0:
		w.say("job %s: %s", name, jobs.Describe(run))
		return cmdutil.ExitError{Code: code}
	case strings.Contains(run.GetReason(), "executable file not found"):
		w.say("job %s: %s", name, jobs.Describe(run))
		return cmdutil.ExitError{Code: 127} // as docker run and shells
	default:
		return fmt.Errorf("job %s: %s", name, jobs.Describe(run))
	}
}

// poll returns the run once it has ended, and calls found for each of its tasks that starts.
func (w *runWatch) poll(ctx context.Context, found func(taskID string)) (*skepv1.JobRun, error) {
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
			for _, t := range run.GetTasks() {
				if t.GetStarted() && w.tasks[t.GetId()] == nil {
					found(t.GetId())
				}
				if why := t.GetWaiting(); why != "" && why != w.waiting && run.GetState() == jobs.Running {
					w.waiting = why
					w.say("job %s waits: %s", name, why)
				}
			}
			if run.GetEnded() != nil {
				return run, nil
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

// print prints the lines of a task that follow those already printed.
func (w *runWatch) print(ctx context.Context, id string, out *taskOutput, follow bool) error {
	query := skepclient.LogsOptions{Of: []string{id}, Tail: "all", Follow: follow}
	skipping := !out.time.IsZero()
	for l, err := range skepclient.New(w.docker).Logs(ctx, query) {
		at, _ := time.Parse(time.RFC3339Nano, l.Time) // zero for a message about the stream
		switch {
		case err != nil:
			return err
		case l.Error != "" || l.Note != "" && !follow:
			return errors.New(l.Error + l.Note)
		case l.Stream == "":
			continue
		case skipping && at.Sub(out.time) < time.Second: // the time ends the search if the log was rotated
			skipping = l.Position != out.position
			continue
		}
		skipping, out.position, out.time = false, l.Position, at
		to := w.app.Out
		if l.Stream == "stderr" && !w.app.JSON {
			to = w.app.Err
		}
		w.mu.Lock()
		_, err = cmdutil.Raw(to).Write(formatLine(l, w.app.JSON, &logsFlags{raw: true}))
		w.mu.Unlock()
		if err != nil {
			return fmt.Errorf("print: %w", err)
		}
	}
	return nil
}

func (w *runWatch) say(format string, values ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	_, _ = fmt.Fprintf(w.app.Err, format+"\n", values...) // a write error cannot be reported
}
