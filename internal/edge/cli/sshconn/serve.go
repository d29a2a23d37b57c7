package sshconn

import (
	"bufio"
	"context"
	"io"
	"net"

	"github.com/skep-dev/skep/internal/edge/multiplex"
)

// Serve connects a client to the API until either side ends the session. If the client is a Dialer, it calls dial for
// each of its connections.
func Serve(ctx context.Context, in io.Reader, out io.Writer, dial func(context.Context) (net.Conn, error)) error {
	conn, err := dial(ctx) // before any response, so that the client reports the reason
	if err != nil {
		return err
	}
	buffered := bufio.NewReader(in)
	if !takeOffer(buffered) {
		return relay(conn, buffered, out)
	}
	_ = conn.Close() // unused
	if _, err := io.WriteString(out, accepted+"\r\n"); err != nil {
		return err
	}
	session, err := multiplex.Server(struct {
		io.ReadCloser
		io.Writer
	}{io.NopCloser(buffered), out})
	if err != nil {
		return err
	}
	for {
		s, err := session.Accept(ctx)
		if err != nil {
			return nil //nolint:nilerr // the client has gone
		}
		go func() {
			if conn, err := dial(ctx); err == nil {
				_ = relay(conn, s, s) // the client sees the end of the connection
			}
			_ = s.CloseWrite() // the session may have ended
		}()
	}
}

// takeOffer consumes the offer if the input begins with it. It reads no further than the first difference.
func takeOffer(in *bufio.Reader) bool {
	for i := range len(offer) {
		if head, err := in.Peek(i + 1); err != nil || head[i] != offer[i] {
			return false
		}
	}
	_, err := in.Discard(len(offer))
	return err == nil
}

// relay copies in both directions until the daemon closes its connection.
func relay(daemon net.Conn, in io.Reader, out io.Writer) error {
	defer daemon.Close() //nolint:errcheck // both sides are done
	go func() {
		_, _ = io.Copy(daemon, in) // the other direction reports the error
		if half, ok := daemon.(interface{ CloseWrite() error }); ok {
			_ = half.CloseWrite()
		}
		_, _ = io.Copy(io.Discard, in) // a client must not wait to send what the daemon has refused
	}()
	_, err := io.Copy(out, daemon)
	return err
}
