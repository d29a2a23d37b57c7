package httpapi

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/engineversion"
)

// Handler serves one endpoint. An error becomes the answer, by the table of StatusOf,
// unless the answer has begun; then it is logged. Path parameters are r.PathValue's.
type Handler func(w http.ResponseWriter, r *http.Request) error

// Config configures a Router.
type Config struct {
	// ServerVersion is that of Skep. The Server header has its EngineVersion: "Docker/<version> (linux)".
	ServerVersion string
	// Experimental is the Docker-Experimental header.
	Experimental bool
	// Log gets one line for each request at level Debug, failures of the daemon at Warn. It must be set.
	Log *slog.Logger
	// Registerer gets the metrics of requests; nil for none.
	Registerer prometheus.Registerer
	// Gate authorizes each request before its handler runs; its error becomes the response. The leave function that
	// it returns, if not nil, is called with the response status and the handler's error. A nil Gate admits all.
	Gate Gate
}

// Gate admits a request to a route, with r's path values set.
type Gate func(r *http.Request, route *Route) (admitted *http.Request, leave func(status int, failed error), err error)

// Router finds the handler of a request. Fill it with Add before it serves.
type Router struct {
	config   Config
	routes   map[string][]*route // by first literal path segment
	duration *prometheus.HistogramVec
}

type route struct {
	Route

	method string
	match  matcher
}

// NewRouter returns a Router without routes.
func NewRouter(config Config) *Router {
	r := &Router{
		config: config,
		routes: make(map[string][]*route),
		duration: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name:    "skep_api_request_duration_seconds",
			Help:    "Duration of Docker API requests, including streams, by route and status.",
			Buckets: []float64{.001, .005, .02, .1, .5, 2, 10, 60},
		}, []string{"method", "route", "code"}),
	}
	if config.Registerer != nil {
		config.Registerer.MustRegister(r.duration)
	}
	return r
}

// Add adds routes. Patterns without parameters win over those with. It panics if a route exists or has no role, which is a
// programming error.
func (rt *Router) Add(routes ...Route) {
	for _, r := range routes {
		added, first := &route{Route: r, method: r.Method(), match: parsePattern(r.Path())}, firstSegment(r.Path())
		if r.Role == users.NoRole && !r.Public {
			panic(fmt.Sprintf("httpapi: route %s has no role", r.Pattern))
		}
		if slices.ContainsFunc(rt.routes[first], func(o *route) bool { return o.method == added.method && o.match.equal(added.match) }) {
			panic(fmt.Sprintf("httpapi: route %s added twice", r.Pattern))
		}
		rt.routes[first] = append(rt.routes[first], added)
		slices.SortStableFunc(rt.routes[first], func(a, b *route) int { return len(a.match.parameters) - len(b.match.parameters) })
	}
}

// Route returns the route with a pattern, or nil.
func (rt *Router) Route(pattern string) *Route {
	_, path, _ := strings.Cut(pattern, " ")
	for _, r := range rt.routes[firstSegment(path)] {
		if r.Pattern == pattern {
			return &r.Route
		}
	}
	return nil
}

// Routes returns all routes, sorted by pattern.
func (rt *Router) Routes() []*Route {
	var list []*Route
	for _, routes := range rt.routes {
		for _, r := range routes {
			list = append(list, &r.Route)
		}
	}
	slices.SortFunc(list, func(a, b *Route) int { return strings.Compare(a.Pattern, b.Pattern) })
	return list
}

func firstSegment(path string) string {
	segment, _, _ := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	return segment
}

func (rt *Router) find(method, path string) (*route, []string) {
	for _, r := range rt.routes[firstSegment(path)] {
		if r.method != method {
			continue
		}
		if values, ok := r.match.values(path); ok {
			return r, values
		}
	}
	return nil, nil
}

// ServeHTTP answers one request.
func (rt *Router) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	begin := time.Now()
	if r.Method == http.MethodOptions {
		w.WriteHeader(http.StatusOK)
		return
	}
	version, path, versioned := splitVersion(r.URL.Path)
	found, values := rt.find(r.Method, path)
	if found == nil {
		found, values = rt.find(r.Method, strings.TrimSuffix(path, "/")) // old clients list /networks/
	}
	if found == nil {
		writeError(w, r, http.StatusNotFound, "page not found")
		return
	}
	h := w.Header()
	h.Set("Api-Version", MaxVersion)
	h.Set("Docker-Experimental", fmt.Sprint(rt.config.Experimental))
	h.Set("Ostype", "linux")
	h.Set("Server", "Docker/"+engineversion.Of(rt.config.ServerVersion)+" (linux)")
	out := &response{ResponseWriter: w}
	leave, err := rt.serve(out, r, found, values, version, versioned)
	status := rt.finish(out, r, version, err)
	if leave != nil {
		leave(status, err)
	}
	rt.duration.WithLabelValues(found.method, found.Path(), fmt.Sprint(status)).Observe(time.Since(begin).Seconds())
	rt.log(r, status, time.Since(begin), err)
}

func (rt *Router) serve(
	w http.ResponseWriter, r *http.Request, found *route, values []string, version string, versioned bool,
) (leave func(int, error), err error) {
	v := ParseVersion(MaxVersion)
	if versioned {
		v = ParseVersion(version)
	}
	r = r.WithContext(context.WithValue(r.Context(), versionKey{}, v))
	for i, p := range found.match.parameters {
		r.SetPathValue(p.name, values[i])
	}
	if rt.config.Gate != nil {
		hasBody := r.ContentLength != 0
		r, leave, err = rt.config.Gate(r, &found.Route)
		if err != nil {
			if hasBody { // net/http waits for it, so a refused client could hold its connection
				_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(refusedBodyTimeout)) // a local call has no connection
			}
			return leave, err
		}
	}
	// A denial comes first: a client whose ping was denied cannot negotiate, and uses its newest version.
	if err := checkVersion(version); versioned && err != nil {
		return leave, err
	}
	return leave, found.Handler(w, r)
}

// refusedBodyTimeout is how long a client may take to send the body of a refused request.
const refusedBodyTimeout = 10 * time.Second

// finish writes err unless the answer has begun, and returns the status for the log.
func (rt *Router) finish(w *response, r *http.Request, version string, err error) int {
	switch {
	case err == nil && w.status == 0 && !w.hijacked:
		w.WriteHeader(http.StatusOK)
		return http.StatusOK
	case w.aborted && r.Context().Err() == nil:
		return http.StatusInternalServerError
	case err == nil || w.status != 0 || w.hijacked:
		return max(w.status, http.StatusOK)
	case errors.Is(err, context.Canceled) && r.Context().Err() != nil:
		return 499 // the client disconnected, so no response is written
	}
	status := StatusOf(err)
	if status == http.StatusNotModified {
		w.WriteHeader(status)
		return status
	}
	if version != "" && ParseVersion(version).Before(24) {
		http.Error(w, TextOf(err), status)
		return status
	}
	writeError(w, r, status, TextOf(err))
	return status
}

func (rt *Router) log(r *http.Request, status int, took time.Duration, err error) {
	level := slog.LevelDebug
	if status >= http.StatusInternalServerError && status != http.StatusNotImplemented {
		level = slog.LevelWarn
	}
	attrs := []slog.Attr{
		slog.String("method", r.Method), slog.String("path", r.URL.Path),
		slog.Int("status", status), slog.Duration("took", took),
	}
	if err != nil {
		attrs = append(attrs, slog.String("error", err.Error()))
	}
	rt.config.Log.LogAttrs(r.Context(), level, "api request", attrs...)
}

// NotImplemented is the Handler of an endpoint that Docker has and Skep has not.
func NotImplemented(w http.ResponseWriter, r *http.Request) error {
	_, path, _ := splitVersion(r.URL.Path)
	return Errorf(http.StatusNotImplemented, "%s %s is not implemented by skep", r.Method, path)
}
