package dockerapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types"
	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/dockerapi/reach"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// forward proxies a request to the node that runs the container.
func (a *API) forward(w http.ResponseWriter, r *http.Request, pattern string, at place) error {
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	takesOver := slices.Contains([]string{
		"/exec/{id}/start", "/containers/{name...}/attach", "/containers/{name...}/command", "/containers/{name...}/forward",
		"/containers/{name...}/debug",
	}, pattern)
	if takesOver { // a client that closes its input is still connected
		ctx, cancel = context.WithCancel(context.WithoutCancel(r.Context()))
		defer cancel()
	}
	conn, err := a.manager.Reach(ctx, at.nodeID, reach.Handler)
	if err != nil {
		return unreached(at, err)
	}
	defer conn.Close() //nolint:errcheck // all has been read by then
	// One connection for one request.
	transport := &http.Transport{
		DisableKeepAlives: true, DisableCompression: true,
		DialContext: func(context.Context, string, string) (net.Conn, error) { return conn, nil },
	}
	out := r.Clone(ctx)
	version := httpapi.RequestVersion(r)
	id := r.PathValue("id")
	out.URL.Scheme, out.URL.Host, out.Host, out.RequestURI = "http", "node", "node", ""
	out.URL.Path = fmt.Sprintf("/v%d.%d", version.Major, version.Minor) +
		strings.NewReplacer("{name...}", at.containerID, "{id}", id).Replace(pattern)
	out.URL.RawPath = ""
	if r.ContentLength == 0 {
		out.Body = http.NoBody
	}
	out.Header.Del("Connection")
	out.Header.Del("Upgrade")
	if takesOver {
		out.Header.Set("Connection", "Upgrade")
		out.Header.Set("Upgrade", "tcp")
	}
	resp, err := transport.RoundTrip(out)
	if err != nil {
		return unreached(at, err)
	}
	defer resp.Body.Close() //nolint:errcheck // read to its end
	if resp.StatusCode == http.StatusSwitchingProtocols {
		return a.join(w, r, resp, conn)
	}
	if pattern == "/containers/{name...}/exec" && resp.StatusCode == http.StatusCreated {
		if err := a.rememberExec(resp, at); err != nil {
			return err
		}
	}
	return relay(w, r, resp)
}

// unreached returns the error for an unreachable container.
func unreached(at place, err error) error {
	if model.KindOf(err) == model.Unimplemented {
		return model.Errorf(model.Unimplemented,
			"container %s is unreachable: %w. Use the docker client on that node, for example `ssh %s docker ...`", at.task, err, at.node)
	}
	return model.Errorf(model.Unavailable, "container %s is unreachable: %w", at.task, err)
}

// rememberExec records the location of the exec whose id is in resp.
func (a *API) rememberExec(resp *http.Response, at place) error {
	data, err := io.ReadAll(io.LimitReader(resp.Body, 1<<16))
	if err != nil {
		return unreached(at, err)
	}
	var made container.ExecCreateResponse
	if err := json.Unmarshal(data, &made); err != nil {
		return fmt.Errorf("read the response of node %s: %w", at.node, err)
	}
	a.execs.add(made.ID, at)
	resp.Body = io.NopCloser(bytes.NewReader(data))
	return nil
}

// relay streams a response to the client.
func relay(w http.ResponseWriter, r *http.Request, resp *http.Response) error {
	for key, values := range resp.Header {
		if key != "Connection" {
			w.Header()[key] = values
		}
	}
	w.WriteHeader(resp.StatusCode)
	if r.Method == http.MethodHead || resp.StatusCode == http.StatusNotModified || resp.StatusCode == http.StatusNoContent {
		return nil
	}
	control := http.NewResponseController(w)
	if err := control.Flush(); err != nil {
		return nil //nolint:nilerr // the client has gone
	}
	block := make([]byte, 32<<10)
	for {
		n, err := resp.Body.Read(block)
		if n > 0 {
			if _, err := w.Write(block[:n]); err != nil {
				return nil //nolint:nilerr // the client has gone
			}
			if err := control.Flush(); err != nil {
				return nil //nolint:nilerr // the client has gone
			}
		}
		switch {
		case errors.Is(err, io.EOF), r.Context().Err() != nil:
			return nil //nolint:nilerr // the answer or the client has ended
		case err != nil && resp.Header.Get("Content-Type") == types.MediaTypeMultiplexedStream:
			_, _ = io.WriteString(httpapi.Frames(w, httpapi.System), err.Error()+"\n") // the client may have gone
			return err
		case err != nil:
			// Omit the final chunk so that the client detects the truncation.
			return errors.Join(err, control.SetWriteDeadline(time.Unix(1, 0)))
		}
	}
}

// join connects a client with the streams of a process until that has ended.
func (a *API) join(w http.ResponseWriter, r *http.Request, resp *http.Response, node net.Conn) error {
	kind := resp.Header.Get("Content-Type")
	client, err := httpapi.Hijack(w, r, kind)
	if err != nil {
		return err
	}
	go func() { // ends when the client's connection is closed
		_, _ = io.Copy(node, client) // an error also ends the input
		if half, ok := node.(interface{ CloseWrite() error }); ok {
			_ = half.CloseWrite() // the node may have ended first
		}
	}()
	defer client.Finish()
	var from, to failing
	from.Reader, to.Writer = resp.Body, client
	_, _ = io.Copy(&to, &from) // either remembers its error
	if from.err == nil || to.err != nil {
		return nil
	}
	if kind == types.MediaTypeMultiplexedStream {
		_, _ = io.WriteString(httpapi.Frames(client, httpapi.System), from.err.Error()+"\n") // the client may have gone
	}
	return from.err
}

// failing remembers why reading or writing failed.
type failing struct {
	io.Reader
	io.Writer

	err error
}

// Read implements [io.Reader].
func (f *failing) Read(p []byte) (int, error) {
	n, err := f.Reader.Read(p)
	if !errors.Is(err, io.EOF) {
		f.err = err
	}
	return n, err
}

// Write implements [io.Writer].
func (f *failing) Write(p []byte) (int, error) {
	n, err := f.Writer.Write(p)
	f.err = err
	return n, err
}
