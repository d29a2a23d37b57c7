package local

import (
	"context"
	"io"
	"log/slog"
	"net/http"

	"github.com/moby/moby/api/types"
	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/commandstream"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// attachCommand connects a client to the container of a one-off command, which the node's agent then starts. It is not in
// Docker's API, whose attachments cannot tell the end of a stream from a broken connection.
func (a *API) attachCommand(w http.ResponseWriter, r *http.Request) error {
	c, err := a.engine.Inspect(r.Context(), target(r))
	if err != nil {
		return err
	}
	_, isTask := c.Config.Labels[model.TaskLabel]
	if !isTask || !c.Config.AttachStdout || c.State.Status != container.StateCreated {
		return model.Errorf(model.Conflict, "container %s is not a command of `skep run` that waits for its client", target(r))
	}
	conn, err := httpapi.Hijack(w, r, types.MediaTypeMultiplexedStream)
	if err != nil {
		return err
	}
	defer conn.Finish()
	stdin, input := io.Pipe()
	defer stdin.Close() //nolint:errcheck // it never fails
	ctx, cancel := context.WithCancel(context.WithoutCancel(r.Context()))
	defer cancel()
	go func() { // ends with the connection
		defer cancel()
		if err := commandstream.Copy(map[byte]io.Writer{commandstream.Stdin: input}, conn); err == nil {
			_ = input.Close()                // it never fails
			_, _ = io.Copy(io.Discard, conn) // until the client leaves
		} else if c.Config.OpenStdin {
			a.abortCommand(context.WithoutCancel(ctx), c.ID)
		}
	}()
	// A failed write must not end the attachment, which closes the command's input before abortCommand could act.
	output := ignoreErrors{conn}
	err = a.engine.Attach(ctx, c.ID, runtime.Stdio{
		Stdin: stdin, Stdout: commandstream.Writer(output, commandstream.Stdout), Stderr: commandstream.Writer(output, commandstream.Stderr),
	})
	_ = commandstream.End(conn, err) // the client may have gone
	return nil
}

// abortCommand ends a command whose input is incomplete. It would otherwise act on a part of it, or wait for ever.
func (a *API) abortCommand(ctx context.Context, id string) {
	c, err := a.engine.Inspect(ctx, id)
	switch {
	case err != nil:
	case c.State.Running:
		err = a.engine.Kill(ctx, id, "SIGKILL")
	case c.State.Status == container.StateCreated && c.State.Error == "": // the agent may be starting it
		err = a.engine.Remove(ctx, id, true, true)
	}
	if kind := model.KindOf(err); err != nil && kind != model.NotFound && kind != model.Conflict { // else it has ended
		a.log.Warn("a command that has lost its input was not ended", slog.String("container_id", id), slog.Any("error", err))
	}
}

// ignoreErrors is a writer that drops what it cannot write.
type ignoreErrors struct{ w io.Writer }

// Write implements [io.Writer].
func (i ignoreErrors) Write(p []byte) (int, error) {
	_, _ = i.w.Write(p) // the reader of the connection notices that it is lost
	return len(p), nil
}
