package servicecmd

import (
	"context"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/task/jobs"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/commandstream"
)

// lastOutputWait is how long output may still arrive after a run has ended without an exit code. Its container may never
// have started, or its node may be lost.
const lastOutputWait = time.Second

// commandStream is an attachment to the container of a one-off command.
type commandStream struct {
	conn net.Conn
	// ended receives the result of copying the output.
	ended chan error
}

// attachTo connects the app's streams to a container, which then starts. It calls fail if that ends prematurely.
func (w *runWatch) attachTo(ctx context.Context, container string, fail func(error)) (*commandStream, error) {
	name := w.started.GetServiceName()
	conn, output, err := dialUpgrade(ctx, w.docker, "/containers/"+container+"/command", nil)
	if err != nil {
		return nil, fmt.Errorf("attach to job %s: %w", name, err)
	}
	restore := func() {}
	if w.attach.GetTerminal() {
		restore, err = useTerminal(ctx, w.app, w.attach.GetInput(), func(ctx context.Context, size client.ConsoleSize) error {
			_, err := w.docker.ContainerResize(ctx, container, client.ContainerResizeOptions(size))
			return err
		})
	}
	if err != nil {
		_ = conn.Close() // the first error takes precedence
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	go func() { // ends with the input or with this process
		if err := sendInput(conn, w.app.In, w.attach.GetInput(), w.attach.GetTerminal()); err != nil {
			fail(fmt.Errorf("job %s: read standard input: %w", name, err))
		}
	}()
	s := &commandStream{conn: conn, ended: make(chan error, 1)}
	go func() {
		err := commandstream.Copy(map[byte]io.Writer{
			commandstream.Stdout: cmdutil.Raw(w.app.Out), commandstream.Stderr: cmdutil.Raw(w.app.Err),
		}, output)
		restore()
		s.ended <- err
		if err != nil {
			fail(fmt.Errorf("job %s: %w", name, err))
		}
	}()
	return s, nil
}

// finish waits for the rest of the output of a run, and returns why that is incomplete. run is nil if it has not ended.
func (s *commandStream) finish(run *skepv1.JobRun) error {
	hasExited := run.GetState() == jobs.Succeeded || run.GetExitCode() > 0
	switch {
	case run == nil:
		_ = s.conn.Close() // ends the copy
	case !hasExited:
		defer time.AfterFunc(lastOutputWait, func() { _ = s.conn.Close() }).Stop()
	}
	return <-s.ended
}
