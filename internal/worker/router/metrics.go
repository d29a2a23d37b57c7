package router

import (
	"maps"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skep-dev/skep/internal/core/https/latency"
	"github.com/skep-dev/skep/internal/worker/router/companion"
	"github.com/skep-dev/skep/internal/worker/router/proxy"
)

// scrapeTimeout is how long a scrape waits for the current load.
const scrapeTimeout = 2 * time.Second

// metrics adds up what the processes report, so that counters do not restart with a process. A node that does not route
// exports none of them.
type metrics struct {
	requests, durations, dropped, inFlight, connections *prometheus.Desc
	refused, restarts                                   prometheus.Counter
	// scrapes takes requests for the current load to Run.
	scrapes chan scrape

	mu       sync.Mutex
	services map[string]*proxy.Activity // totals by service name
}

// scrape is a request for the current load. responses is as in companion.Request.
type scrape struct {
	responses map[string]bool
	result    chan<- load
}

// load is the current load of all processes.
type load struct {
	routing     bool
	connections int
	inFlight    map[string]int64             // by service name
	processes   map[string]*companion.Status // by socket
}

func newMetrics() *metrics {
	service := []string{"service"}
	return &metrics{
		requests: prometheus.NewDesc("skep_router_requests_total", "Requests to a routed service, by the class of their status.",
			[]string{"service", "class"}, nil),
		durations: prometheus.NewDesc("skep_router_request_duration_seconds", "Time from a request's headers to the end of its response.",
			service, nil),
		dropped:     prometheus.NewDesc("skep_router_access_log_dropped_total", "Requests that are missing from the access log.", service, nil),
		inFlight:    prometheus.NewDesc("skep_router_requests_in_flight", "Requests in flight to the ready tasks of a service.", service, nil),
		connections: prometheus.NewDesc("skep_router_connections", "Open client connections.", nil, nil),
		refused: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "skep_router_connections_refused_total", Help: "Client connections that were closed because of a limit.",
		}),
		restarts: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "skep_router_restarts_total", Help: "Times that skep-router exited or did not respond.",
		}),
		scrapes: make(chan scrape), services: map[string]*proxy.Activity{},
	}
}

func (m *metrics) add(r *proxy.Report) {
	m.refused.Add(float64(r.Refused))
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, a := range r.Activity {
		if a == nil {
			continue
		}
		total := m.services[a.Name]
		if total == nil {
			total = new(proxy.Activity)
			m.services[a.Name] = total
		}
		for i, n := range a.Responses {
			total.Responses[i] += n
		}
		total.Durations.Add(&a.Durations)
		total.Elapsed += a.Elapsed
		total.Dropped += a.Dropped
	}
}

// retain drops the series of all other services.
func (m *metrics) retain(services map[string]*proxy.Service) {
	names := map[string]bool{}
	for _, s := range services {
		names[s.Name] = true
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.services, func(name string, _ *proxy.Activity) bool { return !names[name] })
}

// Describe implements prometheus.Collector.
func (m *metrics) Describe(out chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{m.requests, m.durations, m.dropped, m.inFlight, m.connections, m.refused.Desc(), m.restarts.Desc()} {
		out <- d
	}
}

// Collect implements prometheus.Collector.
func (m *metrics) Collect(out chan<- prometheus.Metric) {
	if l, ok := m.currentLoad(nil); ok {
		if !l.routing {
			return
		}
		out <- prometheus.MustNewConstMetric(m.connections, prometheus.GaugeValue, float64(l.connections))
		for name, n := range l.inFlight {
			out <- prometheus.MustNewConstMetric(m.inFlight, prometheus.GaugeValue, float64(n), name)
		}
	}
	out <- m.refused
	out <- m.restarts
	for name, total := range m.totals() {
		var count uint64
		for i, n := range total.Responses {
			out <- prometheus.MustNewConstMetric(m.requests, prometheus.CounterValue, float64(n), name, strconv.Itoa(i+1)+"xx")
			count += n
		}
		buckets, below := map[float64]uint64{}, uint64(0)
		for i, bound := range latency.Bounds() {
			below += total.Durations[i]
			buckets[bound.Seconds()] = below
		}
		out <- prometheus.MustNewConstHistogram(m.durations, count, total.Elapsed.Seconds(), buckets, name)
		out <- prometheus.MustNewConstMetric(m.dropped, prometheus.CounterValue, float64(total.Dropped), name)
	}
}

func (m *metrics) currentLoad(responses map[string]bool) (load, bool) {
	result, late := make(chan load, 1), time.After(scrapeTimeout)
	select {
	case m.scrapes <- scrape{responses, result}:
	case <-late:
		return load{}, false
	}
	select {
	case l := <-result:
		return l, true
	case <-late:
		return load{}, false
	}
}

func (m *metrics) totals() map[string]proxy.Activity {
	m.mu.Lock()
	defer m.mu.Unlock()
	out := make(map[string]proxy.Activity, len(m.services))
	for name, total := range m.services {
		out[name] = *total
	}
	return out
}
