package notify

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/timeline"
)

const (
	// outageInterval is the least time between two announced outages of one node.
	outageInterval = time.Hour
	// outageMemory is how long an outage remains a finding, for a leader that is elected late.
	outageMemory = 30 * time.Minute
)

// Outages returns a finding for each recent loss of a node that left services without a running task, whether or not they
// run again. The snapshot is as for Findings.
func Outages(s *store.Snapshot, now time.Time) []Finding {
	if !s.Allows(feature.LevelSafeguards) {
		return nil
	}
	type outage struct {
		first    *skepv1.Event
		services []string
	}
	var outages []*outage
	latest := map[string]*outage{} // by node
	for _, e := range slices.Backward(timeline.List(s, timeline.Query{Type: timeline.ServiceOutage, Since: now.Add(-outageMemory)})) {
		if workload.Muted(s.Service(s.IDByName(model.Services, e.GetService()))) {
			continue
		}
		o := latest[e.GetNode()]
		if o == nil || e.GetTime().AsTime().Sub(o.first.GetTime().AsTime()) > Delay {
			o = &outage{first: e}
			latest[e.GetNode()], outages = o, append(outages, o)
		}
		o.services = append(o.services, e.GetService())
	}
	var list []Finding
	for _, o := range outages {
		node, at := o.first.GetNode(), o.first.GetTime().AsTime()
		list = append(list, Finding{
			Code: timeline.ServiceOutage, Event: true, Command: "skep events " + node,
			Subjects: map[string]string{fmt.Sprintf("%s/%s/%d", timeline.ServiceOutage, node, at.Unix()): "node " + node},
			Text: truncate(fmt.Sprintf("node %s was lost at %s, which left services without a running task: %s",
				node, at.UTC().Format("15:04:05 MST"), strings.Join(slices.Sorted(slices.Values(o.services)), ", ")), maxText),
		})
	}
	return list
}

// limitsOutages reports whether an announcement is that of an outage, and so recent that no other of its node may follow.
func limitsOutages(a *skepv1.Announcement, now time.Time) bool {
	return a.GetAnnouncedAt() != nil && now.Sub(a.GetAnnouncedAt().AsTime()).Abs() < outageInterval
}

// outageIsRecent reports whether an outage of a node has been announced within outageInterval.
func outageIsRecent(r *skepv1.NotifyRecord, subject string, now time.Time) bool {
	for _, a := range r.GetOpen() {
		if a.GetSubject() == subject && limitsOutages(a, now) {
			return true
		}
	}
	return false
}
