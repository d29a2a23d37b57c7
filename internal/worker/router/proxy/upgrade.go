package proxy

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync/atomic"
	"time"
)

// idleBufferBytes is the size of the buffer with which an upgraded connection waits for data.
const idleBufferBytes = 512

// requestedUpgrade returns the protocol that a request asks to switch to; empty if none. Upgrades to HTTP itself are
// ignored, because the requests inside would bypass the routes and their guards.
func requestedUpgrade(r *http.Request) string {
	protocol := r.Header.Get("Upgrade")
	if protocol == "" || r.ProtoMajor != 1 || !hasToken(r.Header["Connection"], "upgrade") {
		return ""
	}
	for item := range strings.SplitSeq(strings.ToLower(protocol), ",") {
		if name, _, _ := strings.Cut(strings.TrimSpace(item), "/"); name == "h2c" || name == "h2" || name == "http" || name == "tls" {
			return ""
		}
	}
	return protocol
}

// upgrade sends an upgrade request on a connection of its own. If the task agrees, it joins the two connections and
// returns at once, so that the memory of the request is freed and the task does not count as busy.
func (x *exchange) upgrade(t *task, out *http.Request) error {
	backend, err := t.dial(out.Context(), out.URL.Host, false)
	if err != nil {
		return err
	}
	respellWebSocket(out.Header)
	joined := false
	stop := context.AfterFunc(x.r.Context(), func() { _ = backend.Close() })
	defer func() {
		if stop(); !joined {
			_ = backend.Close()
		}
	}()
	response, fromBackend, err := x.exchangeHeaders(backend, out, t.timeout) //nolint:bodyclose // its connection is closed
	if err != nil {
		return err
	}
	if response.StatusCode != http.StatusSwitchingProtocols {
		return x.relay(response)
	}
	protocol := response.Header.Get("Upgrade")
	if !hasToken(out.Header["Upgrade"], protocol) {
		return errors.New("the task switched to a protocol that the client did not request")
	}
	if x.upload != nil && !x.upload.complete.Load() {
		return errors.New("the task switched protocols without reading the request")
	}
	client, fromClient, err := x.control.Hijack()
	if err != nil {
		return err
	}
	removeHopHeaders(response.Header)
	x.editResponse(response.Header)
	x.stick(response.Header)
	var head bytes.Buffer
	head.WriteString("HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: " + protocol + "\r\n")
	respellWebSocket(response.Header)
	_ = response.Header.Write(&head) // a Buffer does not fail
	head.WriteString("\r\n")
	head.Write(buffered(fromBackend))
	x.status, joined = http.StatusSwitchingProtocols, true
	tunnel := newTunnel(x.route.pool, backend, x.client)
	go tunnel.copy(client, backend, head.Bytes())
	go tunnel.copy(backend, client, buffered(fromClient.Reader))
	return nil
}

// respellWebSocket restores the spelling of RFC 6455, which net/http changes and some programs depend on.
func respellWebSocket(h http.Header) {
	for _, name := range [...]string{"Accept", "Extensions", "Key", "Protocol", "Version"} {
		if values := h["Sec-Websocket-"+name]; values != nil {
			delete(h, "Sec-Websocket-"+name)
			h["Sec-WebSocket-"+name] = values
		}
	}
}

// exchangeHeaders writes a request and reads the headers of the response, skipping informational ones.
func (x *exchange) exchangeHeaders(c net.Conn, out *http.Request, timeout time.Duration) (*http.Response, *bufio.Reader, error) {
	if err := out.Write(stallLimited{c, cmp.Or(timeout, maxUploadStall)}); err != nil {
		if x.upload == nil || x.upload.broken.Load() {
			return nil, nil, err
		}
		timeout = lingerTimeout // the task may have refused the body with a response
	}
	if timeout > 0 {
		_ = c.SetReadDeadline(time.Now().Add(timeout)) // on a closed connection, the read fails as well
	}
	limit := &io.LimitedReader{R: c, N: maxHeaderBytes}
	reader := bufio.NewReader(limit)
	response, err := readResponse(reader, limit, out)
	if err != nil {
		return nil, nil, err
	}
	return response, reader, c.SetDeadline(time.Time{})
}

// maxUploadStall is how long a task without a timeout may leave the body of an upgrade request unread.
const maxUploadStall = time.Minute

// stallLimited fails a write that the other end does not accept in time.
type stallLimited struct {
	conn  net.Conn
	limit time.Duration
}

func (s stallLimited) Write(p []byte) (int, error) {
	_ = s.conn.SetWriteDeadline(time.Now().Add(s.limit)) // on a closed connection, the write fails as well
	return s.conn.Write(p)
}

// buffered returns a copy of what a reader has read ahead.
func buffered(r *bufio.Reader) []byte {
	ahead, _ := r.Peek(r.Buffered()) // cannot fail
	return bytes.Clone(ahead)
}

// tunnel is an upgraded connection. Only TCP keep-alives limit its silence.
type tunnel struct {
	pool    *pool
	backend net.Conn
	ended   atomic.Bool
	// halfClosed is set when one direction has ended. The other then has to make progress.
	halfClosed atomic.Bool
}

// newTunnel returns a tunnel that counts as a request in flight to a service until it ends.
func newTunnel(p *pool, backend net.Conn, client netip.Addr) *tunnel {
	p.upgraded.Add(1)
	p.requests.add(1)
	p.tunnels.add(backend, client)
	return &tunnel{pool: p, backend: backend}
}

// copy writes first and then relays one direction. It closes both connections if it fails or is the second to end.
func (t *tunnel) copy(to, from net.Conn, first []byte) {
	var err error
	if len(first) > 0 {
		_, err = to.Write(first)
	}
	if err == nil {
		err = t.relay(to, from)
	}
	if errors.Is(err, io.EOF) && !t.halfClosed.Swap(true) && closeWrite(to) == nil {
		_ = to.SetReadDeadline(time.Now().Add(progressTimeout))
		return
	}
	_, _ = to.Close(), from.Close()
	if !t.ended.Swap(true) {
		t.pool.requests.add(-1)
		t.pool.upgraded.Add(-1)
		t.pool.tunnels.remove(t.backend)
	}
}

// relay copies until an error. Most websockets are idle, so it holds a large buffer only while reads fill the small one.
func (t *tunnel) relay(to, from net.Conn) error {
	small := make([]byte, idleBufferBytes)
	for {
		n, err := t.step(to, from, small)
		if err == nil && n == len(small) {
			large, _ := t.pool.proxy.buffers.Get().(*buffer)
			for err == nil && n >= len(small) {
				n, err = t.step(to, from, large[:])
			}
			t.pool.proxy.buffers.Put(large)
		}
		if err != nil {
			return err
		}
	}
}

func (t *tunnel) step(to, from net.Conn, buf []byte) (int, error) {
	if t.halfClosed.Load() {
		_ = from.SetReadDeadline(time.Now().Add(progressTimeout))
	}
	n, err := from.Read(buf)
	if n > 0 {
		if _, err := to.Write(buf[:n]); err != nil {
			return n, err
		}
	}
	return n, err
}
