package proxy

import (
	"errors"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"sync"
)

// This file handles the services whose stack is in maintenance.

// retryAfterSeconds is when clients are asked to try again.
const retryAfterSeconds = "60"

const defaultPage = `<!DOCTYPE html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>Down for maintenance</title>
<body style="font-family: system-ui, sans-serif; margin: 20vh 1em; text-align: center">
<h1>Down for maintenance</h1>
<p>This site will be back soon. Please try again later.</p>
</body>
</html>
`

var errMaintenance = errors.New("the stack is in maintenance")

// backends returns the ready tasks of a service, and whether it may be scaled to zero.
func (s *Service) backends() (tasks []Task, onDemand bool) {
	if m := s.Maintenance; m != nil {
		return m.Tasks, m.OnDemand
	}
	return s.Tasks, s.OnDemand
}

// isClosedTo reports whether a service, which may be nil, is in maintenance for a client.
func (s *Service) isClosedTo(client netip.Addr) bool {
	return s != nil && s.Maintenance != nil && !contains(s.Maintenance.Allow, client)
}

// getsPage reports whether the maintenance of a service applies to the request. It does not to the check of another
// request, which may be for another stack.
func (x *exchange) getsPage(s *Service) bool { return x.checked == nil && s.isClosedTo(x.client) }

// respondWithPage sends the maintenance page of the route's stack.
func (x *exchange) respondWithPage() {
	page := &Page{Content: []byte(defaultPage), Type: "text/html; charset=utf-8"}
	if m := x.route.service.Maintenance; m != nil && x.table.pages[m.Stack] != nil {
		page = x.table.pages[m.Stack]
	}
	x.failure, x.task, x.gotPage = errMaintenance.Error(), nil, true
	h := x.w.Header()
	x.editResponse(h)
	for name := range h { // the others describe the application's content: they could block the page's styles, or cache it
		appliesToPage := name == requestIDHeader || name == "Strict-Transport-Security" || name == "Set-Cookie" ||
			strings.HasPrefix(name, "Access-Control-")
		if !appliesToPage {
			delete(h, name)
		}
	}
	h.Set("Content-Type", page.Type)
	h.Set("Content-Length", strconv.Itoa(len(page.Content)))
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cache-Control", "no-store")
	h.Set("Retry-After", retryAfterSeconds)
	x.writeHeader(http.StatusServiceUnavailable)
	x.expectProgress()
	n, _ := x.w.Write(page.Content) // fails only if the client is gone
	x.sent = int64(n)
}

// tunnels are the upgraded connections to one service. A maintenance closes them, since they could carry writes for hours.
type tunnels struct {
	mu      sync.Mutex
	service *Service                // the current configuration; nil if it was removed
	clients map[net.Conn]netip.Addr // by the connection to the task
}

// add registers a connection to a task, and closes it if a maintenance has begun during its handshake.
func (t *tunnels) add(backend net.Conn, client netip.Addr) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.clients[backend] = client
	t.enforce(backend)
}

func (t *tunnels) remove(backend net.Conn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.clients, backend)
}

// configure closes the connections that a service no longer admits.
func (t *tunnels) configure(s *Service) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.service = s
	if s == nil || s.Maintenance == nil {
		return
	}
	for backend := range t.clients {
		t.enforce(backend)
	}
}

// enforce closes a connection if the service is in maintenance for its client. Callers hold mu.
func (t *tunnels) enforce(backend net.Conn) {
	if t.service.isClosedTo(t.clients[backend]) {
		go func() { _ = backend.Close() }() // with TLS, that can block
	}
}
