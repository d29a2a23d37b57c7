package volumebackups

import (
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
)

// collector reads the metrics from the state, with the same result on every manager.
type collector struct {
	state              replica.State
	backup, test, size *prometheus.Desc
}

// Metrics returns the collector of the metrics of backups.
func (c *Controller) Metrics() prometheus.Collector {
	labels := []string{"service", "slot"}
	return collector{
		c.cfg.State,
		prometheus.NewDesc("skep_volume_backup_timestamp_seconds", "When the last good backup of a slot began; 0 if it has none.", labels, nil),
		prometheus.NewDesc("skep_volume_restore_test_timestamp_seconds", "When its last passed restore test began; 0 if none has.", labels, nil),
		prometheus.NewDesc("skep_volume_backup_bytes", "The size of the files in the last good backup of a slot.", labels, nil),
	}
}

// Describe implements prometheus.Collector.
func (c collector) Describe(to chan<- *prometheus.Desc) {
	to <- c.backup
	to <- c.test
	to <- c.size
}

// Collect implements prometheus.Collector.
func (c collector) Collect(to chan<- prometheus.Metric) {
	s, seen := c.state.View(), map[backups.Series]bool{}
	slots := slotsOf(s)
	current := bySeries(slots)
	for _, status := range backups.List(s) { // of two series with one name, that of the dump comes first
		_, isBackedUp := current[backups.SeriesOf(status)]
		name := backups.OwnSeries(status.GetSlot())
		isContinued := (isBackedUp || hasSchedule(s, slots, status)) && !volumes.Surplus(s, name) && !backups.StoredNothing(status.GetLast())
		if !isContinued || seen[name] { // an alert on its age would never end
			continue
		}
		seen[name] = true
		for desc, value := range map[*prometheus.Desc]float64{
			c.backup: float64(status.GetGood().GetStartedAt().GetSeconds()), c.test: float64(status.GetGoodTest().GetStartedAt().GetSeconds()),
			c.size: float64(status.GetGood().GetBytes()),
		} {
			to <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, status.GetSlot().GetService(),
				strconv.FormatUint(status.GetSlot().GetSlot(), 10))
		}
	}
}
