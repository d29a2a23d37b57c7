package node

import (
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/platform/dataroot"
)

// announceIncidents adds the engine labels that report a recent crash and recent repairs.
func (c *Config) announceIncidents(labels map[string]string) {
	if c.isRecent(c.Crash.Time) {
		labels[nodespec.CrashLabel] = c.Crash.Label()
	}
	for _, r := range c.recentRepairs() {
		labels[nodespec.RepairLabel+r.Name] = nodespec.Incident{Time: r.Time, Subject: r.What}.Label()
	}
}

// repairWarnings describes the recent repairs for `docker info`.
func (c *Config) repairWarnings() (texts []string) {
	for _, r := range c.recentRepairs() {
		texts = append(texts, fmt.Sprintf("WARNING: %s was damaged, and was set aside as %s at %s", r.What, r.Path, r.Time.Format(time.RFC3339)))
	}
	return texts
}

func (c *Config) recentRepairs() []dataroot.Repair {
	return slices.DeleteFunc(dataroot.Repairs(c.DataRoot), func(r dataroot.Repair) bool { return !c.isRecent(r.Time) })
}

func (c *Config) isRecent(t time.Time) bool { return c.machine().Now().Sub(t) < nodespec.IncidentAge }
