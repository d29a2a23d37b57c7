package multiplex

import (
	"context"
	"errors"
	"io"
	"net"
	"time"
)

// idleTimeout ends a session without streams.
const idleTimeout = 10 * time.Minute

// maxStreams ends the session of a client that does not close its streams.
const maxStreams = 512

// A client without valid credentials gets just enough to be told so, since a session buffers what it receives.
const (
	untrustedStreams = 8
	untrustedWindow  = 256 << 10 // yamux's minimum
	untrustedBytes   = 64 << 10
	untrustedTime    = 10 * time.Second
)

// Serve calls serve with a listener of the streams in a connection that has negotiated Protocol, and then closes that.
func Serve(ctx context.Context, conn net.Conn, trusted bool, serve func(net.Listener)) {
	carrier, streams, buffered := io.ReadWriteCloser(conn), maxStreams, uint32(window)
	if !trusted {
		streams, buffered = untrustedStreams, untrustedWindow
		_ = conn.SetDeadline(time.Now().Add(untrustedTime)) // it fails only if conn is closed
		carrier = struct {
			io.Reader
			io.WriteCloser
		}{io.LimitReader(conn, untrustedBytes), conn}
	}
	session, err := newServer(carrier, buffered)
	if err != nil {
		return // the configuration is valid
	}
	defer session.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	serve(listener{accept: func() (net.Conn, error) { return accept(ctx, session, streams, conn) }, stop: cancel, addr: conn.LocalAddr()})
}

// accept waits for a stream, within the limits of a session.
func accept(ctx context.Context, session *Session, limit int, below net.Conn) (net.Conn, error) {
	for {
		wait, cancel := context.WithTimeout(ctx, idleTimeout)
		conn, err := session.Accept(wait)
		cancel()
		switch {
		case err == nil && session.Streams() <= limit:
			return addressed{conn, below}, nil
		case !errors.Is(err, context.DeadlineExceeded) || ctx.Err() != nil || session.Streams() == 0:
			return nil, net.ErrClosed
		}
	}
}

// addressed is a stream with the addresses of the connection below it.
type addressed struct {
	*Stream

	below net.Conn
}

func (a addressed) LocalAddr() net.Addr  { return a.below.LocalAddr() }
func (a addressed) RemoteAddr() net.Addr { return a.below.RemoteAddr() }

// listener accepts the streams of a session. Closing it leaves those open.
type listener struct {
	accept func() (net.Conn, error)
	stop   func()
	addr   net.Addr
}

func (l listener) Accept() (net.Conn, error) { return l.accept() }
func (l listener) Addr() net.Addr            { return l.addr }

func (l listener) Close() error {
	l.stop()
	return nil
}
