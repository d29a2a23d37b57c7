package proxy

import (
	"cmp"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/core/https/latency"
)

// maxFieldBytes is the length at which a text in the access log is cut.
const maxFieldBytes = 1024

// Activity describes the requests to one service that ended in some period. Only its log has those that got the
// maintenance page, because they are no failures.
type Activity struct {
	// Name is the service's name.
	Name string
	// Responses counts them by status class; the first is 1xx.
	Responses [5]uint64
	Durations latency.Histogram
	Elapsed   time.Duration
	Routes    []RouteActivity `json:",omitempty"`
	// Log holds a line for each request, except for the number in Dropped: the time of its end in nanoseconds since 1970,
	// a space, and the entry of the access log.
	Log     []byte `json:",omitempty"`
	Dropped uint64 `json:",omitempty"`
}

// RouteActivity describes the requests to one route of an Activity.
type RouteActivity struct {
	Route string
	// Errors counts the responses with a status 5xx.
	Errors uint64 `json:",omitempty"`
	// Latencies and Slowest are the times until the responses began, so downloads and event streams do not count as slow.
	Latencies latency.Histogram
	Slowest   time.Duration
}

// route returns the activity of a route. A service has few, so a search is faster than a map.
func (a *Activity) route(address string) *RouteActivity {
	for i := range a.Routes {
		if a.Routes[i].Route == address {
			return &a.Routes[i]
		}
	}
	a.Routes = append(a.Routes, RouteActivity{Route: address})
	return &a.Routes[len(a.Routes)-1]
}

func (r *RouteActivity) count(status int, waited time.Duration) {
	r.Latencies.Count(waited)
	r.Slowest = max(r.Slowest, waited)
	if status >= http.StatusInternalServerError {
		r.Errors++
	}
}

// recorder collects the Activity and the last responses of a service.
type recorder struct {
	mu        sync.Mutex
	activity  *Activity // nil if no request has ended since take
	logBytes  int       // the size of the last log, as an estimate for the next
	responses responses
}

func (r *recorder) take() *Activity {
	r.mu.Lock()
	defer r.mu.Unlock()
	a := r.activity
	r.activity = nil
	if a != nil {
		r.logBytes = len(a.Log)
	}
	return a
}

// record adds a finished request to the activity of its service, if it has one.
func (x *exchange) record() {
	if x.route == nil {
		return
	}
	elapsed := time.Since(x.start)
	var space [512]byte
	entry := x.appendEntry(space[:0], elapsed)
	r := &x.route.pool.recorder
	r.mu.Lock()
	first := r.activity == nil
	if first {
		r.activity = &Activity{Name: x.route.service.Name, Log: make([]byte, 0, r.logBytes)}
	}
	a := r.activity
	if !x.gotPage {
		a.Responses[min(max(x.status/100, 1), len(a.Responses))-1]++
		a.Durations.Count(elapsed)
		a.Elapsed += elapsed
		a.route(x.route.address).count(x.status, cmp.Or(x.waited, elapsed))
	}
	if len(a.Log) < maxLogBytes {
		a.Log = append(a.Log, entry...)
	} else {
		a.Dropped++
	}
	if x.task != nil && x.status != statusClientGone {
		r.responses.add(x, x.start.Add(elapsed))
	}
	r.mu.Unlock()
	if first {
		x.proxy.notify()
	}
}

// appendEntry appends the request's line of Activity.Log, which omits the query and all credentials. logs.ParseAccess
// in core parses the entry.
func (x *exchange) appendEntry(b []byte, elapsed time.Duration) []byte {
	b = append(strconv.AppendInt(b, x.start.Add(elapsed).UnixNano(), 10), ' ')
	if x.client.IsValid() {
		b = x.client.AppendTo(b)
	} else {
		b = append(b, '-')
	}
	b = appendText(append(b, ' '), x.r.Method, '!')
	b = appendText(appendText(append(b, ' '), x.host, '!'), x.path, '!')
	b = appendText(append(b, ' '), x.r.Proto, '!')
	b = strconv.AppendInt(append(b, ' '), int64(x.status), 10)
	b = append(strconv.AppendInt(append(b, ' '), x.sent, 10), "B "...)
	tenths := int64(elapsed / (100 * time.Microsecond))
	b = append(strconv.AppendInt(b, tenths/10, 10), '.', byte('0'+tenths%10), 'm', 's', ' ')
	if x.task != nil {
		b = appendText(b, x.task.Name, '!')
	} else {
		b = append(b, '-')
	}
	b = append(append(b, " id="...), x.id[0]...)
	if x.failure != "" {
		b = appendText(append(b, ' '), x.failure, ' ')
	}
	return append(b, '\n')
}

// appendText appends text with a question mark for each byte outside lowest to '~', so that a client can neither forge
// fields nor send control sequences to a terminal.
func appendText(b []byte, text string, lowest byte) []byte {
	for _, c := range []byte(text[:min(len(text), maxFieldBytes)]) {
		if c < lowest || c > '~' {
			c = '?'
		}
		b = append(b, c)
	}
	return b
}
