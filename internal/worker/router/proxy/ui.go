package proxy

import (
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"strings"
)

// This file handles the name of the web UI, for which a router has no key and serves no page.

// Handover describes a TLS connection for the web UI, to which the router has written nothing.
type Handover struct {
	// Client is the remote address, or the source in the PROXY header.
	Client netip.AddrPort
	// Received is all that the router has read after any PROXY header. It begins with the ClientHello.
	Received []byte
}

var errHandedOver = errors.New("the connection is for the web UI")

func (s *Settings) isUI(host string) bool { return s.UIHost != "" && strings.EqualFold(host, s.UIHost) }

// Read records what arrives while the connection may yet be handed over.
func (c *conn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.recording {
		c.received = append(c.received, p[:n]...)
		if len(c.received) > maxHelloBytes {
			c.recording, c.received = false, nil
		}
	}
	return n, err
}

// configForClient runs once the ClientHello of a connection has been read, and before anything is written.
func (p *Proxy) configForClient(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	c, _ := hello.Conn.(*conn)
	received := c.received
	c.recording, c.received = false, nil
	switch t := p.table.Load(); {
	case isChallenge(hello):
		return t.challengeConfig(hello)
	case !t.isUI(hello.ServerName):
		return nil, nil
	case !t.UIServed || received == nil || p.opts.HandOver == nil:
		// The handshake fails with the alert unrecognized_name, also if it resumes a session of another name.
		return &tls.Config{MinVersion: tls.VersionTLS12, SessionTicketsDisabled: true}, nil
	}
	p.opts.HandOver(c.accepted(), Handover{Client: netip.AddrPortFrom(c.peer, addrPort(c.RemoteAddr()).Port()), Received: received})
	_ = c.Close() // now, so that the alert for this error is not sent
	return nil, errHandedOver
}

// accepted returns the connection as its listener returned it.
func (c *conn) accepted() net.Conn {
	if s, ok := c.Conn.(*socket); ok {
		return s.Conn
	}
	return c.Conn
}

// answerForUI responds to a request for the name of the web UI that is no challenge and no health check.
func (x *exchange) answerForUI() {
	// A proxy that has terminated TLS would follow a redirect forever.
	if x.table.UIServed && !x.secure() && validPath(x.r.URL.Path) {
		x.redirect(x.host)
	} else {
		x.refuse(http.StatusMisdirectedRequest, "")
	}
}
