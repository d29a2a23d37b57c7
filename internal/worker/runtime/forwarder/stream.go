package forwarder

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"time"
)

const (
	dialTimeout  = 10 * time.Second
	writeTimeout = 30 * time.Second
)

// stream is a connection to a log server, made when there is something to send. It belongs to one
// goroutine.
type stream struct {
	address
	config *tls.Config // for TLS
	// replies is set if the server sends responses, which the caller reads.
	replies bool
	// timeout bounds a write; zero is writeTimeout.
	timeout time.Duration
	// acked is set by requireAcks.
	acked bool

	conn net.Conn      // nil without a connection
	gone chan struct{} // closed when the server has closed conn; nil if it replies
}

// write sends p as a whole. After an error the next write makes a new connection.
func (s *stream) write(ctx context.Context, p []byte) error {
	select {
	case <-s.gone: // else what is sent now would be lost without an error
		s.close()
	default:
	}
	if s.conn == nil {
		if err := s.dial(ctx); err != nil {
			return err
		}
	}
	limit := s.timeout
	if limit == 0 {
		limit = writeTimeout
	}
	conn := s.conn
	deadline := time.Now().Add(limit)
	err := conn.SetWriteDeadline(deadline)
	stop := context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
	defer stop()
	if err == nil {
		_, err = conn.Write(p)
	}
	if err == nil && s.acked {
		err = s.awaitAck(ctx, deadline)
	}
	if err != nil {
		s.close()
		return fmt.Errorf("send to %s: %w", s.address, err)
	}
	return nil
}

func (s *stream) dial(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	if s.tls {
		s.conn, err = (&tls.Dialer{Config: s.config}).DialContext(ctx, s.network, s.address.address)
	} else {
		s.conn, err = new(net.Dialer).DialContext(ctx, s.network, s.address.address)
	}
	if err != nil {
		s.conn = nil // not an interface with a nil pointer
		return fmt.Errorf("connect to %s: %w", s.address, err)
	}
	if s.replies || s.network == "udp" || s.network == "unixgram" {
		return nil
	}
	gone, conn := make(chan struct{}), s.conn
	s.gone = gone
	go func() { // ends with the connection
		defer close(gone)
		_, _ = io.Copy(io.Discard, conn)
	}()
	return nil
}

func (s *stream) close() {
	if s.conn != nil {
		_ = s.conn.Close() // written data is already in the kernel's buffer
	}
	s.conn, s.gone = nil, nil
}
