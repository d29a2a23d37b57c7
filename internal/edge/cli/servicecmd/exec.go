package servicecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/platform/parallel"
)

func execCommand(a *cmdutil.App) *cobra.Command {
	var (
		o     client.ExecCreateOptions
		image string
	)
	c := &cobra.Command{
		Use:   "exec SERVICE|TASK [COMMAND…]",
		Short: "Run a command in a container of a service, on any node",
		Long: `Run a command in the container of a running task. Given a service, skep prefers a task on the connected
node, and otherwise picks the lowest-numbered task. SERVICE.2 selects task number 2, SERVICE.NODE the task
of a global service on that node, and a task id or name that task. The command needs the role admin, or an
operator whose stacks include this one.

Without COMMAND, a shell starts: bash if the image has it, otherwise sh. If skep runs in a terminal, the
command gets a TTY. The exit code is the command's. Options go before SERVICE; everything after it is the
command.

Input from a file or a pipe needs -i. Without it, skep fails instead of dropping the input; add </dev/null
if the input is meant for something else, such as a loop around skep.

With --image, the command comes from that image, and runs in a debug container beside the task. Use it if
the task's image has no shell. The command shares the task's processes and network, and finds its files in
/proc/1/root. It has the task's user, privileges and limits, and the rules for the service's images apply.
The container is removed when the command ends or skep disconnects.`,
		Example: `  skep exec shop_web
  skep exec shop_web.2 ls -l /data
  skep exec -i shop_db psql -U postgres < dump.sql
  skep exec --image busybox shop_web ls /proc/1/root/data`,
		DisableFlagsInUseLine: true,
		Args:                  cmdutil.Args(1, -1),
		RunE: func(c *cobra.Command, given []string) error {
			if a.JSON {
				return errors.New("skep exec prints what the command prints, which --json cannot change")
			}
			if image != "" && o.Privileged {
				return errors.New("a command from another image has only the privileges of the task: leave out --privileged")
			}
			d, err := a.Manager(c.Context())
			if err != nil {
				return err
			}
			var node swarm.Info
			var tasks []swarm.Task
			parallel.Do(a.Concurrency(),
				func() { _, node, _ = a.ManagerInfo(c.Context()) }, // any task will do
				func() { tasks, err = runningTasks(c.Context(), d, given[0]) })
			if err != nil {
				return err
			}
			o.Cmd = given[1:]
			if len(o.Cmd) > 0 && o.Cmd[0] == "--" {
				o.Cmd = o.Cmd[1:]
			}
			if len(o.Cmd) == 0 {
				o.Cmd = []string{"sh", "-c", "command -v bash >/dev/null && exec bash; exec sh"}
			}
			screen, stdin := terminalOf(cmdutil.Raw(a.Out)), terminalOf(a.In)
			if !c.Flags().Changed("tty") {
				o.TTY = screen != nil && stdin != nil
			}
			if o.TTY && !c.Flags().Changed("interactive") {
				o.AttachStdin = stdin != nil
			}
			if o.TTY && o.AttachStdin && stdin == nil {
				return errNoTerminal
			}
			target := nearest(tasks, node.NodeID).Status.ContainerStatus.ContainerID
			return guardInput(a, o.AttachStdin, func() error {
				if image != "" {
					return runDebug(c.Context(), a, d, target, image, o)
				}
				return adviseImage(a, runExec(c.Context(), a, d, target, o), given[0], o.Cmd[0])
			})
		},
	}
	f := c.Flags()
	f.SetInterspersed(false) // what follows the command is the command's
	f.BoolVarP(&o.AttachStdin, "interactive", "i", false, "forward standard input to the command (default: on in a terminal)")
	f.BoolVarP(&o.TTY, "tty", "t", false, "allocate a TTY (default: on in a terminal)")
	f.StringVarP(&o.User, "user", "u", "", "run the command as this user: NAME or UID, and :GROUP")
	f.StringVarP(&o.WorkingDir, "workdir", "w", "", "run the command in this directory of the container")
	f.StringArrayVarP(&o.Env, "env", "e", nil, "set an environment variable of the command: NAME=VALUE")
	f.BoolVar(&o.Privileged, "privileged", false, "give the command all capabilities")
	f.StringVar(&image, "image", "", "run the command from this image, in a debug container beside the task")
	return c
}

// noProgram is the exit code of a command that was not found.
const noProgram = 127

// errNoProgram means that a container does not have the program of an exec.
var errNoProgram = errors.New("no such program")

// adviseImage replaces errNoProgram with advice and its exit code.
func adviseImage(a *cmdutil.App, err error, target, program string) error {
	if !errors.Is(err, errNoProgram) {
		return err
	}
	_, _ = fmt.Fprintf(a.Err, "%s was not found in the container: to use the programs of another image, run `skep exec --image busybox %s`\n",
		program, target)
	return cmdutil.ExitError{Code: noProgram}
}

// findService returns the service that a user means by SERVICE or SERVICE.SLOT, and that slot or "". The slot of a
// global service is a node, whose ID it returns.
func findService(ctx context.Context, d *client.Client, typed string) (_ swarm.Service, slot string, _ error) {
	name, slot, _ := strings.Cut(typed, ".") // the name of a node may have dots, but not that of a service
	s, err := d.ServiceInspect(ctx, cmp.Or(name, typed), client.ServiceInspectOptions{})
	if err != nil {
		return swarm.Service{}, "", fmt.Errorf("look for service %s: %w", name, err)
	}
	isGlobal := s.Service.Spec.Mode.Global != nil || s.Service.Spec.Mode.GlobalJob != nil
	switch {
	case isGlobal && slot != "":
		node, err := d.NodeInspect(ctx, slot, client.NodeInspectOptions{})
		if err != nil {
			return swarm.Service{}, "", fmt.Errorf("look for the node of %s: %w", typed, err)
		}
		return s.Service, node.Node.ID, nil
	case strings.Contains(slot, "."): // as in the name of a task
		return swarm.Service{}, "", fmt.Errorf("look for service %s: %w", typed, errdefs.ErrNotFound)
	}
	return s.Service, slot, nil
}

// pickTask returns the running task that the user named. If several match, it prefers one on the given node.
func pickTask(ctx context.Context, d *client.Client, typed, node string) (swarm.Task, error) {
	tasks, err := runningTasks(ctx, d, typed)
	if err != nil {
		return swarm.Task{}, err
	}
	return nearest(tasks, node), nil
}

// runningTasks returns the running tasks that the user named. It fails if there is none.
func runningTasks(ctx context.Context, d *client.Client, typed string) ([]swarm.Task, error) {
	s, slot, err := findService(ctx, d, typed)
	if errdefs.IsNotFound(err) {
		t, err := oneTask(ctx, d, typed)
		return []swarm.Task{t}, err
	}
	if err != nil {
		return nil, err
	}
	service := s.Spec.Name
	list, err := d.TaskList(ctx, client.TaskListOptions{
		Filters: client.Filters{}.Add("service", s.ID).Add("desired-state", "running"),
	})
	if err != nil {
		return nil, fmt.Errorf("list the tasks of service %s: %w", service, err)
	}
	running := slices.DeleteFunc(list.Items, func(t swarm.Task) bool {
		return !hasContainer(t) || slot != "" && slot != fmt.Sprint(t.Slot) && slot != t.NodeID
	})
	if len(running) == 0 {
		return nil, fmt.Errorf("no task of %s runs: `skep explain %s` says why", typed, service)
	}
	return running, nil
}

// nearest returns the task with the lowest slot, preferably on a node.
func nearest(tasks []swarm.Task, node string) swarm.Task {
	return slices.MinFunc(tasks, func(x, y swarm.Task) int {
		here := func(t swarm.Task) int {
			if t.NodeID == node {
				return 0
			}
			return 1
		}
		return cmp.Or(here(x)-here(y), x.Slot-y.Slot, strings.Compare(x.ID, y.ID))
	})
}

// oneTask returns the task with an id or a name.
func oneTask(ctx context.Context, d *client.Client, typed string) (swarm.Task, error) {
	t, err := d.TaskInspect(ctx, typed, client.TaskInspectOptions{})
	switch {
	case errdefs.IsNotFound(err):
		return swarm.Task{}, fmt.Errorf("there is no service or task %s: `skep ls` and `skep ps` list them", typed)
	case err != nil:
		return swarm.Task{}, fmt.Errorf("look for task %s: %w", typed, err)
	case !hasContainer(t.Task):
		return swarm.Task{}, fmt.Errorf("task %s does not run: it is %s", typed, t.Task.Status.State)
	}
	return t.Task, nil
}

// hasContainer reports whether a task runs in a container.
func hasContainer(t swarm.Task) bool {
	return t.Status.State == swarm.TaskStateRunning && t.Status.ContainerStatus != nil && t.Status.ContainerStatus.ContainerID != ""
}

// runExec runs a command in a container with this process's streams, and returns its exit code as an
// ExitError.
func runExec(ctx context.Context, a *cmdutil.App, d *client.Client, container string, o client.ExecCreateOptions) error {
	o.AttachStdout, o.AttachStderr = true, true
	if o.TTY {
		o.ConsoleSize = sizeOf(terminalOf(cmdutil.Raw(a.Out)))
	}
	made, err := d.ExecCreate(ctx, container, o)
	if err != nil {
		return fmt.Errorf("run %s: %w", o.Cmd[0], err)
	}
	stream, err := d.ExecAttach(ctx, made.ID, client.ExecAttachOptions{TTY: o.TTY, ConsoleSize: o.ConsoleSize})
	if err != nil {
		return fmt.Errorf("run %s: %w", o.Cmd[0], err)
	}
	defer stream.Close()
	stop := context.AfterFunc(ctx, stream.Close)
	defer stop()
	if o.TTY {
		restore, err := useTerminal(ctx, a, o.AttachStdin, func(ctx context.Context, size client.ConsoleSize) error {
			_, err := d.ExecResize(ctx, made.ID, client.ExecResizeOptions(size))
			return err
		})
		if err != nil {
			return err
		}
		defer restore()
	}
	unread := make(chan error, 1)
	if o.AttachStdin {
		go func() { // ends with the input or with this process
			_, err := io.Copy(struct{ io.Writer }{stream.Conn}, struct{ io.Reader }{a.In})
			if _, isOfFile := errors.AsType[*fs.PathError](err); isOfFile { // a write fails if the command has ended first
				unread <- err
			}
			_ = stream.CloseWrite() // the command may have ended first
		}()
	}
	if o.TTY {
		_, err = io.Copy(cmdutil.Raw(a.Out), stream.Reader)
	} else {
		_, err = stdcopy.StdCopy(cmdutil.Raw(a.Out), cmdutil.Raw(a.Err), stream.Reader)
	}
	select {
	case err := <-unread:
		return fmt.Errorf("%s has run with incomplete input: %w", o.Cmd[0], err)
	default:
	}
	unfinished := "the output may be incomplete, and " + o.Cmd[0] + " may still run in its container: check that before you run it again"
	err = cmp.Or(ctx.Err(), err)
	if err != nil {
		return cmdutil.Unfinished(fmt.Errorf("run %s: %w", o.Cmd[0], err), unfinished)
	}
	ended, err := d.ExecInspect(ctx, made.ID, client.ExecInspectOptions{})
	switch {
	case err != nil:
		return cmdutil.Unfinished(fmt.Errorf("read the exit code of %s: %w", o.Cmd[0], cmdutil.Unreachable(d, err)), unfinished)
	case ended.Running && (!o.TTY || !o.AttachStdin):
		return fmt.Errorf("the connection was lost while %s was still running, so its output is incomplete: run it again", o.Cmd[0])
	case ended.Running || ended.ExitCode == 0: // still running if the user typed the detach keys
		return nil
	case ended.ExitCode == noProgram && ended.PID == 0: // a shell that has started may exit with that code too
		return errNoProgram
	case ended.ExitCode == lifecycle.Killed && hasRunOutOfMemory(ctx, d, container):
		_, _ = fmt.Fprintf(a.Err, "%s was killed, and its task has run out of memory: see `skep status`\n", o.Cmd[0])
	}
	return cmdutil.ExitError{Code: ended.ExitCode}
}

// hasRunOutOfMemory reports whether a container is known to have lost a process for lack of memory.
func hasRunOutOfMemory(ctx context.Context, d *client.Client, container string) bool {
	c, err := d.ContainerInspect(ctx, container, client.ContainerInspectOptions{})
	return err == nil && c.Container.State != nil && c.Container.State.OOMKilled
}
