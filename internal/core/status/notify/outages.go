package notify

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/status/timeline"
	"github.com/skep-dev/skep/internal/core/store"
)

// eventMemory is how long an event of the timeline remains a finding, for a leader that is elected late.
const eventMemory = 30 * time.Minute

// Outages returns a finding for each recent loss of a node that left services without a running task, whether or not they
// run again. The snapshot is as for Findings.
func Outages(s *store.Snapshot, now time.Time) []Finding {
	type outage struct {
		first    *skepv1.Event
		services []string
	}
	var outages []*outage
	latest := map[string]*outage{} // by node
	for _, e := range slices.Backward(timeline.List(s, timeline.Query{Type: timeline.ServiceOutage, Since: now.Add(-eventMemory)})) {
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
			Code: timeline.ServiceOutage, Event: true, Hourly: true, Command: "skep events " + node,
			Subjects: map[string]string{fmt.Sprintf("%s/%s/%d", timeline.ServiceOutage, node, at.Unix()): "node " + node},
			Text: truncate(fmt.Sprintf("node %s was lost at %s, which left services without a running task: %s",
				node, at.UTC().Format("15:04:05 MST"), strings.Join(slices.Sorted(slices.Values(o.services)), ", ")), maxText),
		})
	}
	return list
}
