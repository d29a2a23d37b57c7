// Package multiplex carries many connections to the API in one session of yamux, so that a command needs only one
// handshake, however many requests it sends at once. A session runs over SSH, or over TLS if both sides negotiate
// Protocol. Unlike HTTP/2, it also carries the connections that exec and attach take over.
package multiplex

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"sync/atomic"
	"time"

	"github.com/hashicorp/yamux"
)

// Protocol is the ALPN name of a session.
const Protocol = "skep-yamux"

// window is what a stream buffers, and so carries in one round trip, in bytes.
const window = 4 << 20

// A client pings at pingInterval. Its session is stalled once it has received nothing for stallTime.
const pingInterval, stallTime = 2 * time.Second, 8 * time.Second

// Session is one end of a multiplexed connection. It is safe for concurrent use.
type Session struct {
	mux     *yamux.Session
	carrier *carrier
}

// Client starts the end that opens streams. The session owns conn.
func Client(conn io.ReadWriteCloser) (*Session, error) {
	c, config := &carrier{ReadWriteCloser: conn}, newConfig()
	c.received.Store(new(time.Now()))
	config.KeepAliveInterval = pingInterval
	mux, err := yamux.Client(c, config)
	return &Session{mux, c}, err
}

// Server starts the end that accepts streams. The session owns conn.
func Server(conn io.ReadWriteCloser) (*Session, error) { return newServer(conn, window) }

func newServer(conn io.ReadWriteCloser, window uint32) (*Session, error) {
	c, config := &carrier{ReadWriteCloser: conn}, newConfig()
	config.MaxStreamWindowSize = window
	config.EnableKeepAlive, config.ConnectionWriteTimeout = false, 24*time.Hour // the client may be suspended
	mux, err := yamux.Server(c, config)
	return &Session{mux, c}, err
}

func newConfig() *yamux.Config {
	c := yamux.DefaultConfig()
	c.LogOutput, c.StreamCloseTimeout = io.Discard, 0 // a command may run for hours after its input has ended
	c.MaxStreamWindowSize, c.ConnectionWriteTimeout, c.StreamOpenTimeout = window, 2*time.Minute, 2*time.Minute
	return c
}

// Open opens a stream, without waiting for the other end.
func (s *Session) Open() (net.Conn, error) {
	conn, err := s.mux.Open()
	if err != nil {
		return nil, s.explain(err)
	}
	return &Stream{Conn: conn, session: s}, nil
}

// Accept waits for the next stream.
func (s *Session) Accept(ctx context.Context) (*Stream, error) {
	conn, err := s.mux.AcceptStreamWithContext(ctx)
	if err != nil {
		return nil, err
	}
	return &Stream{Conn: conn, session: s}, nil
}

// Streams counts the streams that either end has yet to close.
func (s *Session) Streams() int { return s.mux.NumStreams() }

// IsClosed reports whether the session has ended.
func (s *Session) IsClosed() bool { return s.mux.IsClosed() }

// isAlive reports whether a client's session is neither closed nor stalled.
func (s *Session) isAlive() bool {
	return !s.IsClosed() && time.Since(*s.carrier.received.Load()) < stallTime
}

// Close ends the session and its streams.
func (s *Session) Close() { _ = s.mux.Close() } // it returns no error

// explain replaces the error of a stream with the one that has ended the session, such as a TLS alert.
func (s *Session) explain(err error) error {
	if failure := s.carrier.failure.Load(); err != nil && failure != nil {
		return *failure
	}
	return err
}

// carrier is the connection below a session. It keeps its read error, which yamux reports as the end of each stream.
type carrier struct {
	io.ReadWriteCloser

	failure  atomic.Pointer[error]
	received atomic.Pointer[time.Time] // the end of the last read
}

func (c *carrier) Read(p []byte) (int, error) {
	n, err := c.ReadWriteCloser.Read(p)
	c.received.Store(new(time.Now()))
	if err != nil && !errors.Is(err, io.EOF) {
		c.failure.CompareAndSwap(nil, new(err))
	}
	return n, err
}

// Stream makes a stream of yamux behave like a TCP connection.
type Stream struct {
	net.Conn

	session       *Session
	writeDeadline atomic.Pointer[time.Time]
}

// Read implements [net.Conn].
func (s *Stream) Read(p []byte) (int, error) {
	n, err := s.Conn.Read(p)
	return n, s.session.explain(err)
}

// Write fails after the deadline even if it need not wait, because handlers abort a response that way.
func (s *Stream) Write(p []byte) (int, error) {
	if t := s.writeDeadline.Load(); t != nil && !t.IsZero() && time.Now().After(*t) {
		return 0, os.ErrDeadlineExceeded
	}
	n, err := s.Conn.Write(p)
	return n, s.session.explain(err)
}

// SetWriteDeadline implements [net.Conn].
func (s *Stream) SetWriteDeadline(t time.Time) error {
	s.writeDeadline.Store(&t)
	return s.Conn.SetWriteDeadline(t)
}

// SetDeadline implements [net.Conn].
func (s *Stream) SetDeadline(t time.Time) error {
	return errors.Join(s.SetReadDeadline(t), s.SetWriteDeadline(t))
}

// CloseWrite ends the writing side, which is all that yamux's Close does.
func (s *Stream) CloseWrite() error { return s.Conn.Close() }

// Close implements [net.Conn].
func (s *Stream) Close() error {
	_ = s.SetDeadline(time.Now()) // it ends the calls that wait, and returns no error
	go s.Conn.Close()             //nolint:errcheck // it waits while the link is stalled, and fails only with the session
	return nil
}
