package insight

import (
	"context"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skep-dev/skep/api/skepv1"
)

// healthMetrics evaluates the health model when it is scraped. Only the leader has the observations, so other
// managers export nothing.
type healthMetrics struct {
	insight *Server

	swarm, problems, service, running, desired *prometheus.Desc
}

// Metrics returns the collector of the health metrics.
func (i *Server) Metrics() prometheus.Collector {
	gauge := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc(name, help, labels, nil)
	}
	return &healthMetrics{
		insight:  i,
		swarm:    gauge("skep_swarm_health", "1 for the current health of the swarm.", "health"),
		problems: gauge("skep_swarm_problems", "The number of problems that skep status lists.", "code", "severity"),
		service:  gauge("skep_service_health", "1 for the current health of a service.", "service", "health"),
		running:  gauge("skep_service_running_tasks", "The number of serving tasks of a service.", "service"),
		desired:  gauge("skep_service_desired_tasks", "The desired number of serving tasks of a service.", "service"),
	}
}

// Describe implements prometheus.Collector.
func (m *healthMetrics) Describe(out chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{m.swarm, m.problems, m.service, m.running, m.desired} {
		out <- d
	}
}

// Collect implements prometheus.Collector.
func (m *healthMetrics) Collect(out chan<- prometheus.Metric) {
	i := m.insight
	var leading bool
	if i.locked(func() { leading = i.leading }); !leading {
		return
	}
	set := func(d *prometheus.Desc, value uint64, labels ...string) {
		out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(value), labels...)
	}
	//nolint:forbidigo // a scrape has no context and no user
	o := Overview(context.Background(), i.state.Unscoped().View(), i.members, i.Observations())
	set(m.swarm, 1, o.GetHealth())
	counts := map[[2]string]uint64{}
	for _, p := range o.GetDetails() {
		counts[[2]string{p.GetCode(), severityName(p.GetSeverity())}]++
	}
	for labels, n := range counts {
		set(m.problems, n, labels[:]...)
	}
	for _, v := range o.GetServices() {
		set(m.service, 1, v.GetName(), v.GetHealth())
		set(m.running, v.GetRunning(), v.GetName())
		set(m.desired, v.GetDesired(), v.GetName())
	}
}

func severityName(s skepv1.Severity) string {
	return strings.ToLower(strings.TrimPrefix(s.String(), "SEVERITY_"))
}
