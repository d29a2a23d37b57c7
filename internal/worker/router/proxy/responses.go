package proxy

import (
	"maps"
	"net/http"
	"slices"
	"time"
)

const (
	// maxVersions bounds the spec versions of a service whose responses are kept, and maxURLs the URLs of each.
	maxVersions = 4
	maxURLs     = 256
	// outcomeBits is the number of responses in Outcomes.
	outcomeBits = 32
	// outcomeGap is the silence after which the earlier responses of a route no longer count.
	outcomeGap = 5 * time.Minute
)

// Outcomes are the last responses for a route or a URL.
type Outcomes struct {
	// Failures has a bit for each of Count responses, which is set for a status 5xx. The lowest is the newest.
	Count, Failures uint32
	// Age is the time since the newest.
	Age time.Duration

	at time.Time
}

func (o *Outcomes) add(failed bool, now time.Time) {
	o.Count, o.Failures, o.at = min(o.Count+1, outcomeBits), o.Failures<<1, now
	if failed {
		o.Failures |= 1
	}
}

func (o Outcomes) aged() Outcomes {
	o.Age = time.Since(o.at)
	return o
}

// RouteResponses are the responses to the requests for one route that were sent to the tasks of one spec version.
type RouteResponses struct {
	Outcomes

	ServiceID, Route string
	SpecVersion      uint64
	URLs             []URLResponses `json:",omitempty"`
}

// URLResponses are the responses for one URL, except those with status 4xx.
type URLResponses struct {
	Outcomes

	// Path is a hash of the method, host and path, and URL one of these with the query.
	Path, URL uint64
	// Worked is set once a response has succeeded.
	Worked bool

	route string
}

// responses holds the last responses of a service by spec version, so that a rollout can be compared with tasks that
// have already stopped.
type responses map[uint64]*versionResponses

type versionResponses struct {
	routes map[string]*Outcomes
	urls   map[uint64]*URLResponses
	at     time.Time
}

// add records the response to a request that was sent to a task.
func (r responses) add(x *exchange, now time.Time) {
	v := r[x.task.SpecVersion]
	if v == nil {
		if len(r) == maxVersions {
			delete(r, slices.MinFunc(slices.Collect(maps.Keys(r)), func(a, b uint64) int { return r[a].at.Compare(r[b].at) }))
		}
		v = &versionResponses{routes: map[string]*Outcomes{}, urls: map[uint64]*URLResponses{}}
		r[x.task.SpecVersion] = v
	}
	failed, route := x.status >= http.StatusInternalServerError, v.routes[x.route.address]
	if route == nil || now.Sub(route.at) > outcomeGap {
		route = new(Outcomes)
		v.routes[x.route.address] = route
	}
	v.at = now
	if route.add(failed, now); failed || x.status < http.StatusBadRequest {
		u := v.url(x)
		u.add(failed, now)
		u.Worked = u.Worked || !failed
	}
}

// url returns the entry of a request's URL. A new one may replace the oldest of a few others.
func (v *versionResponses) url(x *exchange) *URLResponses {
	const basis, candidates = 14695981039346656037, 4
	path := hash(hash(hash(basis, x.r.Method), x.host), x.path)
	url := hash(path, x.r.URL.RawQuery)
	u := v.urls[url]
	if u != nil {
		return u
	}
	if n := 0; len(v.urls) < maxURLs {
		u = new(URLResponses)
	} else {
		for _, other := range v.urls {
			if u == nil || other.at.Before(u.at) {
				u = other
			}
			n++
			if n == candidates {
				break
			}
		}
		delete(v.urls, u.URL)
	}
	*u, v.urls[url] = URLResponses{Path: path, URL: url, route: x.route.address}, u
	return u
}

// hash continues an FNV-1a hash, which is the same on all nodes, with a text and a separator. Package fnv would allocate.
func hash(h uint64, text string) uint64 {
	const prime = 1099511628211
	for i := range len(text) {
		h = (h ^ uint64(text[i])) * prime
	}
	return h * prime
}

// Responses returns the last responses of some services. The values of the map select whether to add those of each URL.
func (p *Proxy) Responses(services map[string]bool) (list []RouteResponses) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id, urls := range services {
		if pool := p.pools[id]; pool != nil {
			list = append(list, pool.recorder.list(id, urls)...)
		}
	}
	return list
}

func (r *recorder) list(serviceID string, urls bool) (list []RouteResponses) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for version, v := range r.responses {
		for route, outcomes := range v.routes {
			one := RouteResponses{Outcomes: outcomes.aged(), ServiceID: serviceID, Route: route, SpecVersion: version}
			for _, u := range v.urls {
				if urls && u.route == route {
					one.URLs = append(one.URLs, URLResponses{Outcomes: u.aged(), Path: u.Path, URL: u.URL, Worked: u.Worked})
				}
			}
			list = append(list, one)
		}
	}
	return list
}
