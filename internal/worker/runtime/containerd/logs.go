package containerd

import (
	"cmp"
	"context"
	"errors"
	"io"
	"path/filepath"
	"time"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/spool"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
	"github.com/skep-dev/skep/internal/worker/runtime/forwarder"
	"github.com/skep-dev/skep/internal/worker/runtime/jsonlog"
	"github.com/skep-dev/skep/internal/worker/runtime/shim"
)

func (e *Engine) exitPath(id string) string { return filepath.Join(e.containerDir(id), "exit.json") }

func (e *Engine) logPath(id string) string { return filepath.Join(e.containerDir(id), id+"-json.log") }

// streams returns the shim's I/O configuration for a task.
func (e *Engine) streams(s *saved, group string) (shim.Spec, error) {
	cfg, err := logOptions(s.Host.LogConfig)
	if err != nil {
		return shim.Spec{}, err
	}
	// A one-off command must not take a crash of the daemon for the end of its input.
	_, isTask := s.Config.Labels[model.TaskLabel]
	out := shim.Spec{
		MaxSize: cfg.MaxSize, MaxFiles: cfg.MaxFiles, Compress: cfg.Compress, Buffer: cfg.Buffer, ExitPath: e.exitPath(s.ID),
		Socket: e.groups.socket(group),
		// Leaving a terminal is not the end of its input: detach keys must not end a shell.
		Stdin: s.Config.OpenStdin, StdinOnce: s.Config.StdinOnce && !s.Config.Tty && !isTask,
	}
	if s.Host.LogConfig.Type == "none" {
		return out, nil
	}
	out.LogPath = e.logPath(s.ID)
	out.LogAttrs, err = jsonlog.Attributes(s.Host.LogConfig.Config, logSource(s))
	if err != nil {
		return shim.Spec{}, model.Wrap(model.Invalid, err, "failed to initialize logging driver")
	}
	return out, nil
}

func logSource(s *saved) jsonlog.Source {
	return jsonlog.Source{
		Labels: s.Config.Labels, Env: s.Config.Env, ID: s.ID, Name: s.Name, ImageID: s.ImageID, ImageName: s.Config.Image,
		Argv: docker.Argv(s.Config), Created: s.Created, DaemonName: "skep",
	}
}

// forward sends a container's log to its log server, if it has one, resuming at the saved position.
func (e *Engine) forward(c *record) {
	s := e.view(c)
	if s.locked || s.Started.IsZero() || !docker.ForwardsLog(s.Host.LogConfig) {
		return
	}
	e.forwarder.Follow(forwarder.Log{
		Origin: forwarder.Origin{Source: logSource(&s)}, Driver: s.Host.LogConfig.Type, Options: s.Host.LogConfig.Config,
		Path: e.logPath(c.id), Place: filepath.Join(e.containerDir(c.id), "sent.json"),
		End: func(ctx context.Context) <-chan struct{} { return e.logEnd(ctx, c) },
		Running: func() bool {
			e.mu.Lock()
			defer e.mu.Unlock()
			return c.running() || c.starting
		},
	})
}

// Logs implements runtime.Streams.
func (e *Engine) Logs(ctx context.Context, ref string, opts runtime.LogOptions, write func(runtime.LogLine) error) error {
	c, err := e.find(ref)
	if err != nil {
		return err
	}
	s := e.view(c)
	if err := docker.LogReadable(s.Host.LogConfig); err != nil {
		return err
	}
	var end <-chan struct{}
	if opts.Follow {
		end = e.logEnd(ctx, c)
	}
	return runtime.ReadLogFile(ctx, e.logPath(c.id), opts, end, write)
}

// logEnd returns a channel that closes when a container that runs, or is still to be
// started, has ended, or was removed.
func (e *Engine) logEnd(ctx context.Context, c *record) <-chan struct{} {
	end := make(chan struct{})
	e.mu.Lock()
	exited, status := c.exited, c.Status
	e.mu.Unlock()
	if exited == nil && status != container.StateCreated && status != container.StateRestarting {
		close(end)
		return end
	}
	ended, err := e.Wait(ctx, c.id, container.WaitConditionNextExit)
	if err != nil { // removed meanwhile
		close(end)
		return end
	}
	e.background(func(life context.Context) {
		defer close(end)
		select {
		case <-ended:
		case <-ctx.Done():
		case <-life.Done():
		}
	})
	return end
}

// awaitAttached waits for clients that attached before the start to connect. The limit exceeds that of shim.Dial.
func (e *Engine) awaitAttached(ctx context.Context, c *record) {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	_ = e.pollAttaches(ctx, c, time.Millisecond, func(n int) bool { return n == 0 }) // the container starts either way
}

// AwaitAttach implements runtime.AttachWaiter.
func (e *Engine) AwaitAttach(ctx context.Context, ref string) error {
	c, err := e.find(ref)
	if err != nil {
		return err
	}
	return e.pollAttaches(ctx, c, 10*time.Millisecond, func(n int) bool { return n > 0 })
}

// pollAttaches waits until isDone accepts the number of clients that have yet to connect to a container.
func (e *Engine) pollAttaches(ctx context.Context, c *record, every time.Duration, isDone func(int) bool) error {
	for tick := time.Tick(every); ; {
		e.mu.Lock()
		n := c.attaches
		e.mu.Unlock()
		if isDone(n) {
			return nil
		}
		select {
		case <-tick:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Attach implements runtime.Streams.
func (e *Engine) Attach(ctx context.Context, ref string, stdio runtime.Stdio) error {
	c, err := e.find(ref)
	if err != nil {
		return err
	}
	s := e.view(c)
	if s.Status == container.StatePaused {
		return model.Errorf(model.Conflict, "container %s is paused, unpause the container before attach", c.id)
	}
	e.emit(c, events.ActionAttach)
	if stdio.Logs && docker.LogReadable(s.Host.LogConfig) == nil {
		if err := e.replay(ctx, c, s.Config.Tty, stdio); err != nil {
			return err
		}
		if s.Status == container.StateExited {
			return nil
		}
	}
	conn, err := e.dialStreams(ctx, c)
	if err != nil {
		if errors.Is(err, shim.ErrGone) { // it ended meanwhile
			return nil
		}
		return err
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()
	defer func() { _ = conn.Close() }() // nothing is buffered
	if stdio.Stdin != nil && s.Config.OpenStdin {
		go func() { // ends when its reader or the connection does
			_, err := io.Copy(conn, stdio.Stdin)
			if err == nil && s.Config.StdinOnce && !s.Config.Tty {
				_ = conn.CloseInput() // the task may have ended
			}
		}()
	}
	stderr := stdio.Stderr
	if s.Config.Tty {
		stderr = nil
	}
	if err := e.copyOutput(ctx, c.id, conn, stdio.Stdout, stderr); err != nil {
		return err
	}
	return ctx.Err()
}

// copyOutput sends a container's output to a client until the container has exited and the client has read it all.
// The shim drops what is not read soon after the exit, so the remainder is spooled.
func (e *Engine) copyOutput(ctx context.Context, id string, conn *shim.Conn, stdout, stderr io.Writer) error {
	ctx, cancel := context.WithCancel(e.ns(ctx))
	defer cancel()
	out, release := spool.New(ctx)
	defer release()
	go func() { // ends with ctx
		// Engine.Wait would be too late: it returns after the shim has closed the streams.
		_, _ = e.client.TaskService().Wait(ctx, &tasks.WaitRequest{ContainerID: id}) // fails if the task is gone already
		out.Exited()
	}()
	err := conn.Copy(out.Writer(stdout), out.Writer(stderr))
	return cmp.Or(out.Flush(), err)
}

// dialStreams connects to a container's streams, waiting for its start if need be.
func (e *Engine) dialStreams(ctx context.Context, c *record) (*shim.Conn, error) {
	e.mu.Lock()
	ready := c.ready
	c.attaches++
	e.mu.Unlock()
	defer func() {
		e.mu.Lock()
		c.attaches--
		e.mu.Unlock()
	}()
	removed, err := e.Wait(ctx, c.id, container.WaitConditionRemoved)
	if err != nil {
		return nil, err
	}
	select {
	case <-ready:
	case <-removed:
		return nil, shim.ErrGone
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	group := e.view(c).Group
	if group == "" {
		return nil, shim.ErrGone
	}
	return shim.Dial(e.groups.socket(group), c.id)
}

func (e *Engine) replay(ctx context.Context, c *record, tty bool, stdio runtime.Stdio) error {
	all := runtime.LogOptions{Stdout: true, Stderr: true, Tail: -1}
	return e.Logs(ctx, c.id, all, func(l runtime.LogLine) error {
		w := stdio.Stdout
		if l.Stderr && !tty {
			w = stdio.Stderr
		}
		if w == nil {
			return nil
		}
		_, err := w.Write(l.Data)
		return err
	})
}
