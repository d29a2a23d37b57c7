package httpapi

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"net"
	"net/http"
)

// InProcess returns a transport that hands requests to a handler of this process, on behalf of the caller of from. Their
// contexts must derive from that of from. It buffers whole responses, so its only streams are those of upgrades.
func InProcess(api http.Handler, from *http.Request) http.RoundTripper { return inProcess{api, from} }

type inProcess struct {
	api http.Handler
	// from is the user's original request.
	from *http.Request
}

// RoundTrip implements [http.RoundTripper].
func (t inProcess) RoundTrip(r *http.Request) (*http.Response, error) {
	in := r.Clone(r.Context())
	in.TLS, in.RemoteAddr, in.RequestURI = t.from.TLS, t.from.RemoteAddr, r.URL.RequestURI()
	if in.Body == nil {
		in.Body = http.NoBody
	}
	w := &recorder{header: http.Header{}, status: http.StatusOK}
	if r.Header.Get("Upgrade") != "" {
		return t.upgrade(w, in)
	}
	t.api.ServeHTTP(w, in)
	return w.response(r), nil
}

// upgrade serves a request whose handler may take the connection over. The body of the response is then what the handler
// writes, until either side closes it.
func (t inProcess) upgrade(w *recorder, r *http.Request) (*http.Response, error) {
	h, ended := &hijacker{recorder: w, taken: make(chan net.Conn, 1)}, make(chan struct{})
	go func() {
		defer close(ended)
		t.api.ServeHTTP(h, r)
	}()
	select {
	case <-ended: // a handler that has taken the connection waits for its first write to be read
		return w.response(r), nil
	case conn := <-h.taken:
		buffered := bufio.NewReader(conn)
		resp, err := http.ReadResponse(buffered, r)
		if err != nil {
			return nil, errors.Join(err, conn.Close())
		}
		resp.Body = struct {
			io.Reader
			io.Closer
		}{buffered, conn}
		return resp, nil
	}
}

// hijacker is a recorder that implements [http.Hijacker].
type hijacker struct {
	*recorder

	// taken receives the client's end of the connection.
	taken chan net.Conn
}

// Hijack implements [http.Hijacker].
func (h *hijacker) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	client, server := net.Pipe()
	h.taken <- client
	return server, bufio.NewReadWriter(bufio.NewReader(server), bufio.NewWriter(server)), nil
}

// recorder buffers a response. It implements [http.ResponseWriter].
type recorder struct {
	header http.Header
	status int
	body   bytes.Buffer
}

func (w *recorder) response(to *http.Request) *http.Response {
	return &http.Response{
		Status: http.StatusText(w.status), StatusCode: w.status, Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1, Header: w.header,
		Body: io.NopCloser(&w.body), ContentLength: int64(w.body.Len()), Request: to,
	}
}

// Header implements [http.ResponseWriter].
func (w *recorder) Header() http.Header { return w.header }

// WriteHeader implements [http.ResponseWriter].
func (w *recorder) WriteHeader(status int) { w.status = status }

// Write implements [http.ResponseWriter].
func (w *recorder) Write(b []byte) (int, error) { return w.body.Write(b) }
