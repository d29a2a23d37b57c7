package servicecmd

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/task/jobs"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// runOptions are the flags of `skep run`.
type runOptions struct {
	detach, noEntrypoint, cancel, input, terminal bool
	env                                           []string
}

func runCommand(a *cmdutil.App) *cobra.Command {
	var o runOptions
	c := &cobra.Command{
		Use:   "run SERVICE [-- COMMAND…]",
		Short: "Run a scheduled job now, or a command with the settings of a service",
		Long: `With a command, run it once in a new container with the image, environment, secrets, mounts, networks and
policies of any service, but without its ports, DNS names and health check. As in docker run, the command
is passed to the entrypoint. It is never retried, and is removed with its log an hour after it ends.

The command starts when skep has attached to its container, so its output arrives byte for byte. Input from
a file or a pipe needs -i. Without it, skep fails instead of dropping the input; add </dev/null if the input
is meant for something else, such as a loop around skep.

Without a command, start a run of a scheduled job now, even if its schedule is paused, and print its log.

Both forms exit with the exit code of the container. If the connection breaks or you interrupt skep, it
fails, and the run continues. But a command that has not received all its input is killed.

With --cancel, stop the run in progress of a scheduled job or a one-off command, and wait until its tasks
have stopped. The schedule continues, and a run that waits starts next.`,
		Example: `  skep run shop_web -- ./migrate --all
  skep run -it -e DEBUG=1 shop_web -- ./console
  skep run --no-entrypoint shop_web -- tar -cz /data > data.tgz
  skep run -i --no-entrypoint shop_web -- tar -xz -C / < data.tgz
  skep run shop_report
  skep run --cancel shop_report`,
		Args: cmdutil.Args(1, -1),
		RunE: func(c *cobra.Command, given []string) error {
			ctx, service, command := c.Context(), given[0], given[1:]
			if err := o.check(a, command, c.ArgsLenAtDash()); err != nil {
				return err
			}
			if o.cancel {
				return cancelRun(ctx, a, service, o.detach)
			}
			return guardInput(a, o.input, func() error { return o.run(ctx, a, service, command) })
		},
	}
	f := c.Flags()
	f.BoolVar(&o.cancel, "cancel", false, "stop the run in progress instead of starting one")
	f.BoolVarP(&o.detach, "detach", "d", false, "do not wait for the run")
	f.BoolVar(&o.noEntrypoint, "no-entrypoint", false, "run the command itself instead of passing it to the entrypoint")
	f.BoolVarP(&o.input, "interactive", "i", false, "forward standard input to the command")
	f.BoolVarP(&o.terminal, "tty", "t", false, "allocate a TTY")
	f.StringArrayVarP(&o.env, "env", "e", nil, "set an environment variable of the command: NAME=VALUE")
	return c
}

// check refuses flags and arguments that do not fit each other. dash is the number of arguments before "--", or -1.
func (o *runOptions) check(a *cmdutil.App, command []string, dash int) error {
	isInteractive := o.input || o.terminal
	needsCommand := len(command) > 0 || o.noEntrypoint || isInteractive || len(o.env) > 0
	hasCommand := dash == 1 && len(command) > 0
	switch {
	case o.cancel && needsCommand:
		return errors.New("--cancel takes only the name of a job: skep run --cancel SERVICE")
	case !hasCommand && (needsCommand || dash >= 0):
		return errors.New("write the command after the service and two dashes: skep run SERVICE -- COMMAND")
	case isInteractive && (o.detach || a.JSON):
		return errors.New("-i and -t connect the command to skep: leave out --detach and --json")
	case o.input && o.terminal && terminalOf(a.In) == nil:
		return errNoTerminal
	}
	return nil
}

// run starts a command, or without one a scheduled job, and follows it unless it is detached.
func (o *runOptions) run(ctx context.Context, a *cmdutil.App, service string, command []string) error {
	request := cmdutil.With((*skepclient.Client).StartRun, service)
	var attach *skepv1.CommandAttachment
	if len(command) > 0 {
		attach = o.attachment(a)
		request = cmdutil.With((*skepclient.Client).RunCommand, &skepv1.RunCommandRequest{
			ServiceId: service, Command: command, NoEntrypoint: o.noEntrypoint, Env: o.env, Attach: attach,
		})
	}
	started, err := cmdutil.Call(ctx, a, request)
	if err != nil {
		return err
	}
	if o.detach {
		return a.PrintResponse(started, func() error {
			a.Infof("requested run %d of job %s: see `skep runs %[2]s`", started.GetNumber(), started.GetServiceName())
			return nil
		})
	}
	d, err := a.Manager(ctx)
	if err != nil {
		return err
	}
	return (&runWatch{app: a, docker: d, started: started, attach: attach, logs: map[string]*taskLog{}}).wait(ctx)
}

// attachment returns the streams of a command, or nil if skep does not attach to it. --json prints the entries of its log.
func (o *runOptions) attachment(a *cmdutil.App) *skepv1.CommandAttachment {
	if o.detach || a.JSON {
		return nil
	}
	attach := &skepv1.CommandAttachment{Input: o.input, Terminal: o.terminal}
	if o.terminal {
		size := sizeOf(terminalOf(cmdutil.Raw(a.Out)))
		attach.Rows, attach.Columns = uint32(size.Height), uint32(size.Width)
	}
	return attach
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
		run, err := (&runWatch{app: a, docker: d, started: started}).poll(ctx, func(*skepv1.JobTask) error { return nil })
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
