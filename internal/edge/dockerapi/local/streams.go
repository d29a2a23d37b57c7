package local

import (
	"context"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

const timestampLayout = "2006-01-02T15:04:05.000000000Z07:00"

func (a *API) containerLogs(w http.ResponseWriter, r *http.Request) error {
	opts := runtime.LogOptions{
		Stdout: httpapi.Bool(r, "stdout"), Stderr: httpapi.Bool(r, "stderr"), Follow: httpapi.Bool(r, "follow"), Tail: -1,
	}
	if !opts.Stdout && !opts.Stderr {
		return model.Errorf(model.Invalid, "Bad parameters: you must choose at least one stream")
	}
	q := r.URL.Query()
	var err error
	opts.Since, err = httpapi.Time(q.Get("since"))
	if err != nil {
		return model.Errorf(model.Invalid, "invalid value for \"since\": %v", err)
	}
	opts.Until, err = httpapi.Time(q.Get("until"))
	if err != nil {
		return model.Errorf(model.Invalid, "invalid value for \"until\": %v", err)
	}
	if tail := q.Get("tail"); tail != "" && tail != "all" {
		if n, err := strconv.Atoi(tail); err == nil && n >= 0 {
			opts.Tail = n
		}
	}
	c, err := a.engine.Inspect(r.Context(), target(r))
	if err != nil {
		return err
	}
	if err := docker.LogReadable(c.HostConfig.LogConfig); err != nil {
		return err
	}
	tty := c.Config.Tty
	batch := httpapi.NewBatch(httpapi.Begin(w, httpapi.StreamType(r, tty)))
	defer batch.Flush() //nolint:errcheck // it fails if the client has gone
	var out io.Writer = batch
	stdout, stderr := out, out
	if !tty {
		stdout, stderr = httpapi.Frames(out, httpapi.Stdout), httpapi.Frames(out, httpapi.Stderr)
	}
	timestamps, details := httpapi.Bool(r, "timestamps"), httpapi.Bool(r, "details")
	var inStdout, inStderr bool // the stream's last line goes on
	var b []byte
	err = a.engine.Logs(r.Context(), c.ID, opts, func(line runtime.LogLine) error {
		to, continued := stdout, &inStdout
		if line.Stderr {
			to, continued = stderr, &inStderr
		}
		b = b[:0]
		if !*continued {
			if timestamps {
				b = append(line.Time.UTC().AppendFormat(b, timestampLayout), ' ')
			}
			if details {
				b = append(append(b, httpapi.Attributes(line.Attrs)...), ' ')
			}
		}
		*continued = line.Partial
		b = append(b, line.Data...)
		_, err := to.Write(b)
		return err
	})
	if err != nil && r.Context().Err() == nil {
		to := out
		if !tty {
			to = httpapi.Frames(out, httpapi.System)
		}
		_, err = io.WriteString(to, "Error grabbing logs: "+err.Error()+"\n")
	}
	if r.Context().Err() != nil {
		return nil // the client has gone
	}
	return err
}

// attachable returns the container that a client wants to attach to, and the keys by which it will detach.
func (a *API) attachable(r *http.Request) (*container.InspectResponse, []byte, error) {
	c, err := a.engine.Inspect(r.Context(), target(r))
	if err != nil {
		return nil, nil, err
	}
	if c.State.Paused {
		return nil, nil, model.Errorf(model.Conflict, "container %s is paused, unpause the container before attach", target(r))
	}
	keys, err := parseDetachKeys(r.URL.Query().Get("detachKeys"))
	return c, keys, err
}

func (a *API) attachContainer(w http.ResponseWriter, r *http.Request) error {
	c, keys, err := a.attachable(r)
	if err != nil {
		return err
	}
	logs, stream := httpapi.Bool(r, "logs"), httpapi.Bool(r, "stream")
	if stream && !c.State.Running {
		defer a.runs.begin(c.ID)()
	}
	conn, err := httpapi.Hijack(w, r, httpapi.StreamType(r, c.Config.Tty))
	if err != nil {
		return err
	}
	defer conn.Finish()
	stdio := a.stdio(conn, c.Config.Tty, keys, httpapi.Bool(r, "stdin"), httpapi.Bool(r, "stdout"), httpapi.Bool(r, "stderr"))
	stdio.Logs = logs
	ctx, cancel := context.WithCancel(context.WithoutCancel(r.Context()))
	defer cancel()
	stdio.detached = cancel
	if stream {
		err = a.engine.Attach(ctx, c.ID, stdio.Stdio)
	} else if logs {
		err = a.replay(ctx, c.ID, c.Config.Tty, stdio.Stdio)
	}
	if err != nil && ctx.Err() == nil {
		sendError(conn, c.Config.Tty, httpapi.System, err)
	}
	return nil
}

// replay sends a container's existing log without following it.
func (a *API) replay(ctx context.Context, id string, tty bool, to runtime.Stdio) error {
	// Docker's library for Python loses what arrives together with the headers.
	if err := backoff.Sleep(ctx, 20*time.Millisecond); err != nil {
		return err
	}
	return a.engine.Logs(ctx, id, runtime.LogOptions{Stdout: to.Stdout != nil, Stderr: to.Stderr != nil, Tail: -1},
		func(l runtime.LogLine) error {
			w := to.Stdout
			if l.Stderr && !tty {
				w = to.Stderr
			}
			_, err := w.Write(l.Data)
			return err
		})
}

// sendError sends an error to a client whose connection is a stream by now. On the stream httpapi.System it makes the
// client fail. A terminal has only one stream.
func sendError(conn *httpapi.Conn, tty bool, stream byte, err error) {
	var to io.Writer = conn
	if !tty {
		to = httpapi.Frames(conn, stream)
	}
	_, _ = io.WriteString(to, err.Error()+"\r\n") // the client may have gone
}

// hijacked is the streams of a connection that was taken over.
type hijacked struct {
	runtime.Stdio
	detached func()
}

// stdio connects a connection to a process. Closing keys end the attachment.
func (a *API) stdio(conn io.ReadWriter, tty bool, keys []byte, stdin, stdout, stderr bool) *hijacked {
	h := new(hijacked)
	if stdin {
		var in io.Reader = conn
		if tty {
			in = &detachReader{r: conn, keys: keys, detach: func() {
				if h.detached != nil {
					h.detached()
				}
			}}
		}
		h.Stdin = in
	}
	if stdout {
		h.Stdout = conn
		if !tty {
			h.Stdout = httpapi.Frames(conn, httpapi.Stdout)
		}
	}
	if stderr && !tty {
		h.Stderr = httpapi.Frames(conn, httpapi.Stderr)
	}
	return h
}

func (a *API) createExec(w http.ResponseWriter, r *http.Request) error {
	var req container.ExecCreateRequest
	if err := httpapi.ReadOptionalJSON(w, r, &req); err != nil {
		return err
	}
	if len(req.Cmd) == 0 {
		return model.Errorf(model.Invalid, "No exec command specified")
	}
	if _, err := parseDetachKeys(req.DetachKeys); err != nil {
		return err
	}
	id, err := a.engine.ExecCreate(r.Context(), target(r), &req)
	if err != nil {
		return err
	}
	return httpapi.WriteJSON(w, http.StatusCreated, container.ExecCreateResponse{ID: id})
}

func (a *API) startExec(w http.ResponseWriter, r *http.Request) error {
	var req container.ExecStartRequest
	if err := httpapi.ReadOptionalJSON(w, r, &req); err != nil {
		return err
	}
	id := r.PathValue("id")
	exec, err := a.engine.ExecInspect(r.Context(), id)
	if err != nil {
		return err
	}
	if req.Detach {
		if err := a.engine.ExecStart(r.Context(), id, runtime.Stdio{}); err != nil {
			return err
		}
		return httpapi.Empty(w, http.StatusOK)
	}
	if exec.Running {
		return model.Errorf(model.Conflict, "exec command %s is already running", id)
	}
	keys, err := parseDetachKeys(string(exec.DetachKeys))
	if err != nil {
		return err
	}
	// The create request decides whether the exec has a TTY; the start request decides how output is framed.
	terminal := exec.ProcessConfig != nil && exec.ProcessConfig.Tty
	if req.ConsoleSize != nil && terminal { // an exec that has not started remembers it
		_ = a.engine.ExecResize(r.Context(), id, uint32(req.ConsoleSize[1]), uint32(req.ConsoleSize[0]))
	}
	conn, err := httpapi.Hijack(w, r, httpapi.StreamType(r, req.Tty))
	if err != nil {
		return err
	}
	defer conn.Finish()
	stdio := a.stdio(conn, req.Tty, keys, exec.OpenStdin, exec.OpenStdout || terminal, exec.OpenStderr)
	if req.Tty && !terminal && exec.OpenStderr {
		stdio.Stderr = conn // both in one, as from a terminal
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(r.Context()))
	defer cancel()
	stdio.detached = cancel
	if stdio.Stdin == nil && stdio.Stdout == nil && stdio.Stderr == nil {
		stdio.Stdout = io.Discard // not detached, so wait for the end
	}
	if err := a.engine.ExecStart(ctx, id, stdio.Stdio); err != nil && ctx.Err() == nil {
		stream := httpapi.System // without an exit code that reports the failure, the client would succeed
		if ended, err := a.engine.ExecInspect(ctx, id); err == nil && ended.ExitCode != nil && *ended.ExitCode != 0 {
			stream = httpapi.Stderr
		}
		sendError(conn, req.Tty, stream, err)
	}
	return nil
}

func (a *API) inspectExec(w http.ResponseWriter, r *http.Request) error {
	exec, err := a.engine.ExecInspect(r.Context(), r.PathValue("id"))
	if err != nil {
		return err
	}
	return httpapi.WriteJSON(w, http.StatusOK, exec)
}

// killExec is not in Docker's API. A manager calls it when the user of an exec loses access.
func (a *API) killExec(w http.ResponseWriter, r *http.Request) error {
	if err := a.engine.ExecKill(r.Context(), r.PathValue("id")); err != nil {
		return err
	}
	return httpapi.Empty(w, http.StatusNoContent)
}

func (a *API) resizeExec(w http.ResponseWriter, r *http.Request) error {
	width, height, err := size(r)
	if err != nil {
		return err
	}
	if err := a.engine.ExecResize(r.Context(), r.PathValue("id"), width, height); err != nil {
		return err
	}
	return httpapi.Empty(w, http.StatusOK)
}
