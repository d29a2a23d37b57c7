package client

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
)

// ErrNotSupported matches the error of a daemon that does not have an endpoint: Docker Engine, or an older Skep.
var ErrNotSupported = errors.New("the daemon does not support the endpoint")

// Error is a daemon's response to a request that failed.
type Error struct {
	// StatusCode is the HTTP status.
	StatusCode int
	// Message is the text for the user.
	Message string

	notSupported bool
}

// Error returns the message.
func (e *Error) Error() string { return e.Message }

// Is reports whether target is [ErrNotSupported] and the daemon does not have the endpoint.
func (e *Error) Is(target error) bool { return target == ErrNotSupported && e.notSupported }

// rpcPrefix is the text that daemons, like Docker Engine, put before an error of the leader.
var rpcPrefix = regexp.MustCompile(`rpc error: code = \w+ desc = `)

// errorOf returns the error of a failed response.
func (c *Client) errorOf(resp *http.Response, r request) error {
	e, path := &Error{StatusCode: resp.StatusCode}, prefix+r.path
	var body struct{ Message string }
	switch err := json.NewDecoder(io.LimitReader(resp.Body, 1<<20)).Decode(&body); {
	case err == nil && body.Message != "" && body.Message != "page not found":
		e.Message = rpcPrefix.ReplaceAllString(body.Message, "")
	case resp.StatusCode == http.StatusNotFound && c.prefixOf(r) == VersionedPrefix && r.method != http.MethodGet:
		e.Message = fmt.Sprintf("the daemon at %s is older than this client, or is not Skep, so the client refuses to change anything there: "+
			"run `skep nodes upgrade`, or use the client of the daemon's version", c.host)
		e.notSupported = true
	case resp.StatusCode == http.StatusNotFound:
		e.Message = fmt.Sprintf("the daemon at %s does not support %s: it is not Skep, or it is older than this client. "+
			"If it is older, run `skep nodes upgrade`, or use the client of its version", c.host, path)
		e.notSupported = true
	default:
		e.Message = fmt.Sprintf("call %s: %s", path, resp.Status)
	}
	return e
}
