package proxy

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"strconv"
	"time"

	"github.com/skep-dev/skep/internal/platform/forwarded"
)

// statusClientGone is recorded for a request whose client disconnected before the response, as in nginx.
const statusClientGone = 499

// healthPath is the path of the router's own health check, for any host.
const healthPath = "/.well-known/skep/health"

// exchange is one request and its response. It belongs to the handler's goroutine.
type exchange struct {
	proxy   *Proxy
	table   *table
	conn    *conn
	w       http.ResponseWriter
	control *http.ResponseController
	r       *http.Request
	start   time.Time
	// host and port are those of the Host header, path is the escaped path.
	host, port, path string
	// trusted is set if the peer is a trusted proxy. client is then the address that it reports.
	trusted bool
	client  netip.Addr
	route   *route  // nil until one is selected
	upload  *upload // nil for a request without a body
	// id is the request's ID. It is an array so that headers can hold it without an allocation.
	id [1]string
	// shortBody is the whole upload, if it was read in advance.
	shortBody []byte
	// out and url are the request of the first attempt, and cancel ends the current attempt. They are here to save
	// allocations.
	out    http.Request
	url    url.URL
	cancel context.CancelCauseFunc
	// checked is set if this exchange is the check of another's request. It then has no w and no control.
	checked *checkedRequest
	// granted holds the response headers of the check that has admitted the request, if any.
	granted   http.Header
	grantedAt time.Time
	// credentials are the client's own, for another check. The task may get others.
	credentials credentials

	// For the access log.
	status  int
	sent    int64
	task    *task // the last one that was tried, or nil
	failure string
	gotPage bool // the response was the maintenance page
	// waited is the time until the response began, or zero.
	waited time.Duration
}

func (p *Proxy) serve(w http.ResponseWriter, r *http.Request) {
	c, _ := r.Context().Value(connKey{}).(*conn)
	if r.ProtoMajor == 2 {
		growStack(0)
		c.multiplexed.Store(true)
	}
	x := &exchange{proxy: p, table: p.table.Load(), conn: c, w: w, control: http.NewResponseController(w), r: r, start: time.Now()}
	x.host, x.port = splitHost(r.Host)
	x.path = originalPath(r.URL)
	x.trusted, x.client = contains(x.table.TrustedProxies, c.peer), c.peer
	if x.trusted {
		x.client = forwarded.Client(r.Header, c.peer, x.table.TrustedProxies)
	}
	x.id[0] = x.requestID()
	if r.ProtoMajor == 1 && r.ContentLength != 0 {
		// The server reads a body that the handler leaves unread.
		_ = x.control.SetReadDeadline(x.start.Add(progressTimeout))
	}
	requests := c.client.requests.Add(1)
	defer c.client.requests.Add(-1)
	defer x.record()
	if rest, ok := x.selectRoute(); ok && x.admit(requests, rest) {
		x.forward(rest)
	}
}

// growStack gives a new goroutine the stack that a request needs. Growing it later costs more, since the runtime
// adjusts every call in progress. The argument and the result keep the compiler from removing the array.
//
//go:noinline
func growStack(i int) byte {
	var frame [4 << 10]byte
	return frame[i]
}

// selectRoute sets the route and returns the path after its prefix. If ok is false, it has responded.
func (x *exchange) selectRoute() (rest string, ok bool) {
	r := x.r
	forUI := x.table.isUI(x.host)
	if forUI && r.TLS != nil { // the connection is for another name
		x.refuse(http.StatusMisdirectedRequest, "")
		return "", false
	}
	if x.path == healthPath {
		x.reportHealth()
		return "", false
	}
	if r.TLS != nil && !x.table.covers(r.TLS, x.host) {
		x.refuse(http.StatusMisdirectedRequest, "")
		return "", false
	}
	if response, ok := x.table.challengeResponse(r, x.host); ok {
		x.respond(http.StatusOK, response)
		return "", false
	}
	if forUI {
		x.answerForUI()
		return "", false
	}
	s := x.table.site(x.host)
	if s == nil {
		x.refuse(http.StatusNotFound, "")
		return "", false
	}
	unambiguous := false
	if r.Method != http.MethodConnect && validHost(x.host, x.port) && validPath(r.URL.Path) {
		x.route, rest, unambiguous = s.match(x.path)
	}
	switch {
	case !unambiguous:
		x.refuse(http.StatusBadRequest, "")
	case x.route == nil && s.redirect != nil:
		x.route = s.redirect
		x.redirect(s.redirect.Host)
	case !x.secure():
		x.redirect(x.host)
	case x.route == nil:
		x.refuse(http.StatusNotFound, "")
	default:
		return rest, true
	}
	return "", false
}

// query returns the request's query, as a task gets it.
func (x *exchange) query() string { return escapeDelimiters(x.r.URL.RawQuery) }

// uri returns the request's path and query.
func (x *exchange) uri() string {
	if x.r.URL.RawQuery != "" || x.r.URL.ForceQuery {
		return x.path + "?" + x.query()
	}
	return x.path
}

// secure reports whether the client has used HTTPS, to the router or to a trusted proxy.
func (x *exchange) secure() bool {
	return x.r.TLS != nil || x.trusted && forwardedHTTPS(x.r.Header) ||
		x.conn.proxiedPort == 443 || x.conn.proxiedPort == x.table.publicPort()
}

// reportHealth answers the health check of a load balancer.
func (x *exchange) reportHealth() {
	onlyUI := x.table.UIServed && len(x.table.sites)+len(x.table.wildcards) == 0
	if len(x.table.Networks) == 0 && !onlyUI {
		x.refuse(http.StatusServiceUnavailable, "")
	} else {
		x.respond(http.StatusOK, "ok\n")
	}
}

// redirect sends the client to the same path and query on a host's HTTPS port.
func (x *exchange) redirect(host string) {
	x.w.Header().Set("Location", "https://"+x.table.publicHost(host)+x.uri())
	x.refuse(http.StatusPermanentRedirect, "")
}

// refuse responds with a page that shows only the status. The reason goes to the access log.
func (x *exchange) refuse(status int, reason string) {
	x.failure = reason
	x.respond(status, strconv.Itoa(status)+" "+http.StatusText(status)+"\n")
}

func (x *exchange) respond(status int, text string) {
	h := x.w.Header()
	h.Set("Content-Type", "text/plain; charset=utf-8")
	h.Set("X-Content-Type-Options", "nosniff")
	x.editResponse(h)
	x.writeHeader(status)
	x.expectProgress()
	n, _ := io.WriteString(x.w, text) // fails only if the client is gone
	x.sent = int64(n)
}

func (x *exchange) writeHeader(status int) {
	// On HTTP/2, this header becomes a GOAWAY frame. On HTTP/1, the rest of an unfinished upload cannot be skipped.
	if x.proxy.retiring.Load() || x.r.ProtoMajor == 1 && x.upload != nil && !x.upload.complete.Load() {
		x.w.Header().Set("Connection", "close")
	}
	x.status = status
	if h := x.w.Header(); x.r.ProtoMajor == 2 && h[requestIDHeader] != nil { // or the server converts the name for each response
		h["x-request-id"] = h[requestIDHeader]
		delete(h, requestIDHeader)
	}
	x.w.WriteHeader(status)
}

// expectProgress limits the time that the client may take to accept what is written next. Its first call marks the
// beginning of the response.
func (x *exchange) expectProgress() {
	pause := progressTimeout
	if x.route != nil && x.route.service.DownloadPause > 0 {
		pause = x.route.service.DownloadPause
		if x.r.ProtoMajor == 2 {
			x.conn.allowPause(pause)
		}
	}
	now := time.Now()
	x.waited = cmp.Or(x.waited, now.Sub(x.start))
	_ = x.control.SetWriteDeadline(now.Add(pause)) // on a closed connection, the write fails as well
}
