package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"

	"github.com/moby/moby/api/types"
	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/commandstream"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// This file runs the debug containers of `skep exec --image`. Each lives as long as the request that has created it.

// DebugPattern is the route of debug containers, on managers and on the node of the task.
const DebugPattern = "POST /containers/{name...}/debug"

// maxDebugContainers bounds the debug containers of one task, since quotas do not count them. Further ones are refused.
const maxDebugContainers = 4

// DebugOrder is a request for a debug container that a manager has authorized.
type DebugOrder struct {
	commandstream.DebugRequest

	// RegistryAuth holds the credentials for the image, as in a task.
	RegistryAuth string
	// Warnings are for the user.
	Warnings []string
}

// PullFunc makes an image available as for a task of a service.
type PullFunc func(ctx context.Context, service string, spec *api.ContainerSpec) error

// DebugRoute returns the route that takes a DebugOrder. It checks no rule for images, so only managers may reach it.
func (a *API) DebugRoute(pull PullFunc) httpapi.Route {
	return httpapi.Route{Pattern: DebugPattern, Role: users.Admin, Remote: true, Handler: func(w http.ResponseWriter, r *http.Request) error {
		s := &debugSession{engine: a.engine, log: a.log, pull: pull}
		if err := httpapi.ReadJSON(w, r, &s.order); err != nil {
			return err
		}
		task, err := a.engine.Inspect(r.Context(), target(r))
		if err != nil {
			return err
		}
		conn, err := httpapi.Hijack(w, r, types.MediaTypeMultiplexedStream)
		if err != nil {
			return err
		}
		defer conn.Finish()
		s.task, s.client = task, conn
		_ = commandstream.End(conn, s.serve(context.WithoutCancel(r.Context()))) // the client may have gone
		return nil
	}}
}

// debugSession is one client's debug container.
type debugSession struct {
	engine runtime.Engine
	log    *slog.Logger
	pull   PullFunc
	order  DebugOrder
	task   *container.InspectResponse
	client io.ReadWriter // safe for concurrent writes
}

// serve runs the command and sends its exit code. The container is removed when it returns.
func (s *debugSession) serve(base context.Context) error {
	ctx, abort := context.WithCancelCause(base)
	defer abort(nil)
	taskEnded, err := s.engine.Wait(ctx, s.task.ID, container.WaitConditionNotRunning)
	if err != nil {
		return err
	}
	go func() {
		<-taskEnded // also when ctx ends
		abort(errors.New("the task has stopped"))
	}()
	queue, sizes := commandstream.NewQueue(), make(chan commandstream.Size, 1)
	go func() { abort(s.receive(queue, sizes)) }() // ends with the connection
	for _, warning := range s.order.Warnings {
		s.print("WARNING: " + warning)
	}
	spec := &api.ContainerSpec{Image: s.order.Image, PullOptions: &api.ContainerSpec_PullOptions{RegistryAuth: s.order.RegistryAuth}}
	if err := s.pull(ctx, s.task.Config.Labels[model.ServiceNameLabel], spec); err != nil {
		return causeOr(ctx, err)
	}
	id, err := s.create(base)
	if err != nil {
		return err
	}
	// Ending the attachment closes the command's input. That follows the removal, so that it cannot act on a part of it.
	attachment, detach := context.WithCancel(base)
	defer detach()
	stdin, input := io.Pipe()
	defer stdin.Close() //nolint:errcheck // it never fails
	defer s.remove(base, id)
	go func() { _ = queue.Deliver(ctx, input, s.client) }() // the command or the client may end first
	code, err := s.run(ctx, id, sizes, func() error {
		output := ignoreErrors{s.client}
		return s.engine.Attach(attachment, id, runtime.Stdio{
			Stdin: stdin, Stdout: commandstream.Writer(output, commandstream.Stdout), Stderr: commandstream.Writer(output, commandstream.Stderr),
		})
	})
	if err != nil {
		return causeOr(ctx, err)
	}
	return commandstream.Send(s.client, commandstream.Exit, code)
}

// causeOr returns why ctx has ended, or else err.
func causeOr(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// receive reads the client's frames until the connection ends, and returns why it has. It is the only sender on sizes,
// which keeps the newest one.
func (s *debugSession) receive(input commandstream.Queue, sizes chan commandstream.Size) error {
	frames := map[byte]io.Writer{
		commandstream.Stdin: input,
		commandstream.Resize: commandstream.Receiver[commandstream.Size](func(size commandstream.Size) {
			select {
			case <-sizes:
			default:
			}
			sizes <- size
		}),
	}
	if err := commandstream.Copy(frames, s.client); err != nil {
		return err
	}
	close(input)
	delete(frames, commandstream.Stdin)
	return cmp.Or(commandstream.Copy(frames, s.client), commandstream.ErrBroken)
}

// create creates the container under the first of the task's names for debug containers that is free.
func (s *debugSession) create(ctx context.Context) (string, error) {
	o := &s.order
	opts := runtime.CreateOptions{
		Beside: s.task.ID,
		Config: &container.Config{
			Image: o.Image, Entrypoint: o.Cmd, User: o.User, WorkingDir: o.WorkingDir, Env: o.Env,
			Tty: o.Tty, OpenStdin: o.Stdin, StdinOnce: o.Stdin,
		},
		HostConfig: &container.HostConfig{ConsoleSize: [2]uint{o.Size.Height, o.Size.Width}},
	}
	for n := range maxDebugContainers {
		opts.Name = fmt.Sprintf("%s.debug-%d", s.task.Name, n+1)
		id, _, err := s.engine.Create(ctx, opts)
		if model.KindOf(err) != model.Exists {
			return id, err
		}
	}
	return "", fmt.Errorf("the task already has %d debug containers: end one of them", maxDebugContainers)
}

// run starts the container once attach is waiting for it, and returns its exit code when attach has sent all output.
func (s *debugSession) run(ctx context.Context, id string, sizes <-chan commandstream.Size, attach func() error) (int, error) {
	exited, err := s.engine.Wait(ctx, id, container.WaitConditionNextExit)
	if err != nil {
		return 0, err
	}
	sent := make(chan error, 1)
	go func() { sent <- attach() }()
	if err := s.engine.AwaitAttach(ctx, id); err != nil {
		return 0, err
	}
	if err := s.engine.Start(ctx, id); err != nil {
		s.print(err.Error()) // as for an exec
		return docker.StartExitCode(err), nil
	}
	for {
		select {
		case <-ctx.Done():
			return 0, ctx.Err()
		case size := <-sizes:
			_ = s.engine.Resize(ctx, id, uint32(size.Width), uint32(size.Height)) // the command may have ended
		case err := <-sent:
			if err != nil {
				return 0, err
			}
			result := <-exited // also when ctx ends
			return result.ExitCode, result.Err
		}
	}
}

func (s *debugSession) remove(ctx context.Context, id string) {
	if err := s.engine.Remove(ctx, id, true, true); err != nil && model.KindOf(err) != model.NotFound {
		s.log.Warn("a debug container stays until the daemon restarts", slog.String("container_id", id), slog.Any("error", err))
	}
}

// print sends a line to the client's standard error.
func (s *debugSession) print(line string) {
	end := "\n"
	if s.order.Tty {
		end = "\r\n"
	}
	_, _ = io.WriteString(commandstream.Writer(s.client, commandstream.Stderr), line+end) // receive notices a lost client
}
