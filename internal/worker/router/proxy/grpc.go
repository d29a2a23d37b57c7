package proxy

import (
	"context"
	"io"
	"net/http"
	"strings"
	"time"
)

// This file sends gRPC as h2c to a service whose other requests use HTTP/1.1.

// h2cGreeting is the preface of an HTTP/2 client, with an empty SETTINGS frame (RFC 9113, section 3.4).
const h2cGreeting = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + "\x00\x00\x00\x04\x00\x00\x00\x00\x00"

// isGRPC reports whether a request is a gRPC call. gRPC-Web is made for HTTP/1.1, and does not count.
func isGRPC(r *http.Request) bool {
	rest, ok := strings.CutPrefix(r.Header.Get("Content-Type"), "application/grpc")
	return r.Method == http.MethodPost && ok && (rest == "" || rest[0] == '+' || rest[0] == ';')
}

// acceptsH2C reports whether gRPC for a route's authority goes to the task as h2c. It does unless the port responds to
// HTTP/2 in another protocol, as servers do that offer gRPC over HTTP/1.1. A port that has responded is not asked again.
func (t *task) acceptsH2C(ctx context.Context, authority string) (bool, error) {
	stored, _ := t.h2c.Load(authority)
	if accepts, known := stored.(bool); known {
		return accepts, nil
	}
	c, err := t.dial(ctx, authority, false)
	if err != nil {
		return false, err
	}
	defer c.Close()                                      //nolint:errcheck // the result is known
	_ = c.SetDeadline(time.Now().Add(maxConnectTimeout)) // on a closed connection, the write fails as well
	const typeOffset, settingsFrame = 3, 4
	reply := make([]byte, typeOffset+1)
	_, err = io.WriteString(c, h2cGreeting)
	if err == nil {
		_, err = io.ReadFull(c, reply)
	}
	hasResponded := err == nil
	accepts := !hasResponded || reply[typeOffset] == settingsFrame
	if hasResponded {
		t.h2c.Store(authority, accepts)
	}
	return accepts, nil
}
