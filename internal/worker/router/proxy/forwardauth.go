package proxy

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
)

// This file implements forward authentication. A check is an exchange of its own with the server's route, so it is
// balanced, retried, drained, counted and logged like a client's request.

var errCheckTimeout = errors.New("no response within " + checkTimeout.String())

// forwardAuth is the form of a ForwardAuth that requests read.
type forwardAuth struct {
	identity

	// url is the address of the check, and path its escaped path.
	url   url.URL
	path  string
	paths [][]string
}

func newForwardAuth(a *ForwardAuth) *forwardAuth {
	if a == nil {
		return nil
	}
	u := url.URL{Scheme: "https", Host: a.Host, Path: a.Path, RawQuery: a.Query}
	return &forwardAuth{identity: newIdentity(a.Headers), url: u, path: u.EscapedPath(), paths: loosePaths(a.Paths)}
}

// authServer returns the route that answers the checks of another, or nil, and the check's path after its prefix.
// routes.AuthServer in core makes the same choice for status.
func (t *table) authServer(protected *route) (server *route, rest string) {
	if s := t.site(protected.auth.url.Host); s != nil {
		server, rest, _ = s.match(protected.auth.path)
	}
	if server == nil || !server.service.AuthServer || server.guarded() {
		return nil, ""
	}
	if !server.service.isSharedServer() && server.service.Tenant != protected.service.Tenant {
		return nil, ""
	}
	return server, rest
}

// checkedRequest is a client's request that waits for its check.
type checkedRequest struct {
	x        *exchange
	timeout  *time.Timer
	admitted bool
}

// checkAuth asks the authentication server whether to admit the request. If it returns false, it has responded.
//
// The server may have rules for paths, and the application may read a path differently. So each reading must be admitted.
func (x *exchange) checkAuth() bool {
	query := strings.TrimPrefix(x.uri(), x.path)
	for _, path := range spellings(x.path) {
		if !x.check(path + query) {
			return false
		}
	}
	x.grantedAt = time.Now()
	return true
}

// check is checkAuth for one spelling of the request's path and query.
func (x *exchange) check(uri string) bool {
	auth := x.route.auth
	server, rest := x.table.authServer(x.route)
	if server == nil {
		x.refuse(http.StatusServiceUnavailable, "the authentication server is missing")
		return false
	}
	ctx, cancel := context.WithCancelCause(x.r.Context())
	defer cancel(nil)
	checked := &checkedRequest{x: x, timeout: time.AfterFunc(checkTimeout, func() { cancel(errCheckTimeout) })}
	defer checked.timeout.Stop()
	request := http.Request{
		Method: http.MethodGet, URL: &auth.url, Host: x.table.publicHost(auth.url.Host), Proto: x.r.Proto, Header: x.checkHeaders(uri),
	}
	check := &exchange{
		proxy: x.proxy, table: x.table, conn: x.conn, r: request.WithContext(ctx), start: time.Now(),
		host: auth.url.Host, path: auth.path, client: x.client, id: x.id, route: server, checked: checked,
	}
	switch err := check.sendCheck(rest); {
	case err == nil:
		return checked.admitted
	case check.status == statusClientGone:
		x.status = statusClientGone
		panic(http.ErrAbortHandler)
	case check.status == http.StatusGatewayTimeout:
		x.refuse(http.StatusServiceUnavailable, "the authentication server did not respond in time")
	default: // the cause is in the server's log, since it may name another stack's addresses
		x.refuse(http.StatusServiceUnavailable, "the authentication server failed")
	}
	return false
}

// sendCheck is forward for a check. After an error, nothing was sent to the client.
func (x *exchange) sendCheck(rest string) error {
	defer x.record()
	defer x.route.pool.requests.add(-1)
	err := x.route.pool.enter()
	if err == nil {
		err = x.tryTasks(x.outgoing(rest, ""), false)
	}
	if err != nil {
		x.status, x.failure = x.statusOf(err), err.Error()
	}
	return err
}

// checkHeaders returns the headers of the request's check. The server decides by the forwarding headers, so they
// describe what the router has matched, whatever a trusted proxy has passed on.
func (x *exchange) checkHeaders(uri string) http.Header {
	h := x.r.Header.Clone()
	removeHopHeaders(h)
	for name := range h {
		switch name {
		case "Authorization", "Cookie": // the server needs them, even if it replaces them for the task
		case "Proxy", "Expect", "Range", "If-Range", "If-Match", "If-None-Match", "If-Modified-Since", "If-Unmodified-Since":
			delete(h, name)
		default:
			if isForwardingHeader(name) || x.route.auth.reserves(name) {
				delete(h, name)
			}
		}
	}
	client := "unknown" // without the header, the server would take the router's private address for the client's
	if x.client.IsValid() {
		client = x.client.String()
	}
	h["X-Forwarded-For"] = []string{client}
	h["X-Real-Ip"] = h["X-Forwarded-For"]
	h["X-Forwarded-Method"] = []string{x.r.Method}
	h["X-Forwarded-Proto"] = []string{"https"}
	h["X-Forwarded-Host"] = []string{x.table.publicHost(x.host)}
	h["X-Forwarded-Port"] = []string{strconv.Itoa(int(x.table.publicPort()))}
	h["X-Forwarded-Uri"] = []string{uri}
	if h["User-Agent"] == nil {
		h["User-Agent"] = []string{""} // or net/http would add its own
	}
	return h
}

// decide admits the request if the response to its check has a status 2xx, and otherwise relays that response.
func (c *checkedRequest) decide(response *http.Response) error {
	x := c.x
	if response.StatusCode < http.StatusOK {
		return errors.New("the task responded with the unexpected status " + response.Status)
	}
	if response.StatusCode < http.StatusMultipleChoices {
		if _, err := io.Copy(io.Discard, io.LimitReader(response.Body, maxCheckBody)); err != nil {
			return err
		}
		c.admitted = true
		if x.granted == nil { // the first check has the request's own spelling
			x.granted = response.Header
		}
		return nil
	}
	if !c.timeout.Stop() { // a slow client may take longer to read a sign-in page
		return errCheckTimeout
	}
	// The client would resolve a relative redirect against the protected URL.
	if to, err := url.Parse(response.Header.Get("Location")); err == nil && to.Path != "" && !to.IsAbs() {
		base := x.route.auth.url
		base.Host = x.table.publicHost(base.Host)
		response.Header.Set("Location", base.ResolveReference(to).String())
	}
	x.failure = "the authentication server did not admit the request"
	return x.relay(response)
}
