package certificates

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/skep-dev/skep/internal/core/https/certs"
	"github.com/skep-dev/skep/internal/core/https/routes"
)

// Metrics returns a collector that reads the state at scrape time, with the same result on every manager.
func (c *Controller) Metrics() prometheus.Collector {
	return &metrics{controller: c, expiry: prometheus.NewDesc("skep_https_certificate_expiry_timestamp_seconds",
		"When the certificate of a routed host expires; 0 if it has none.", []string{"host", "source"}, nil)}
}

type metrics struct {
	controller *Controller
	expiry     *prometheus.Desc
}

// Describe implements prometheus.Collector.
func (m *metrics) Describe(out chan<- *prometheus.Desc) { out <- m.expiry }

// Collect implements prometheus.Collector.
func (m *metrics) Collect(out chan<- prometheus.Metric) {
	s, now := m.controller.cfg.State.View(), m.controller.cfg.Clock()
	for _, claim := range routes.ServedHosts(s) {
		status := certs.Status(s, claim, now)
		out <- prometheus.MustNewConstMetric(m.expiry, prometheus.GaugeValue, float64(status.GetNotAfter().GetSeconds()),
			claim.Host, status.GetSource())
	}
}
