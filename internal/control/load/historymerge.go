package load

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/latency"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/status/usagehistory"
	"github.com/skep-dev/skep/internal/core/store"
)

// merger joins the histories of nodes.
type merger struct {
	selector

	nodesOnly bool
	history   *skepv1.UsageHistory
	replicas  map[seriesKey]*skepv1.UsageSeries
	routes    map[seriesKey]*mergedRoute
	// recorded has the steps for which any node has a history.
	recorded []bool
	// missesRouter is set if a node that may have routed requests has not answered.
	missesRouter bool
}

type seriesKey struct{ service, name string }

type mergedRoute struct {
	series    *skepv1.RouteSeries
	latencies []latency.Histogram // by step
}

func newMerger(s *store.Snapshot, q *skepv1.UsageHistoryQuery) *merger {
	return &merger{
		selector: newSelector(s, q), nodesOnly: q.GetNodeOnly(),
		history: &skepv1.UsageHistory{
			Start: timestamppb.New(usagehistory.TimeOf(q.GetStart())), StepSeconds: q.GetStepMinutes() * 60, Steps: q.GetSteps(),
		},
		replicas: map[seriesKey]*skepv1.UsageSeries{}, routes: map[seriesKey]*mergedRoute{}, recorded: make([]bool, q.GetSteps()),
	}
}

// addNode adds the answer of a node, or why there is none.
func (m *merger) addNode(n *api.Node, answer *skepv1.UsageHistoryAnswer, failure error) {
	node := usagehistory.NewUsage(m.history.GetSteps())
	node.Name = model.NodeName(n)
	node.Limit = amounts(n.GetDescription().GetResources())
	node.Reserved = reservedOn(m.state, n)
	m.history.Nodes = append(m.history.Nodes, node)
	if failure != nil {
		node.Error = failure.Error()
		m.addGaps(n, failure)
		m.missesRouter = m.missesRouter || !model.Foreign(n.GetDescription())
		return
	}
	for _, u := range answer.GetUsage() {
		switch of := u.GetSubject(); {
		case of.GetName() == "":
			usagehistory.MergeUsage(node, u.GetSeries())
		case m.selects(of.GetService(), of.GetStack()):
			usagehistory.MergeUsage(m.replica(of.GetService(), of.GetName(), n), u.GetSeries())
		}
	}
	for _, r := range answer.GetRoutes() {
		if service := r.GetSubject().GetService(); service != "" && m.selects(service, "") {
			m.addRoute(r)
		}
	}
	for step, bytes := range node.GetPeakMemoryBytes() {
		m.recorded[step] = m.recorded[step] || bytes >= 0
	}
}

// addGaps lists the replicas that the state has on a node that has not answered, so that they are not silently absent.
func (m *merger) addGaps(n *api.Node, failure error) {
	for t := range m.state.TasksByNode(n.GetId()) {
		service := t.GetServiceAnnotations().GetName()
		if m.nodesOnly || service == "" || !m.selects(service, "") {
			continue
		}
		slot := n.GetId()
		if t.GetSlot() > 0 {
			slot = strconv.FormatUint(t.GetSlot(), 10)
		}
		m.replica(service, slot, n).Error = failure.Error()
	}
}

// replica returns the series of a slot or a standalone container, and notes that it ran on a node.
func (m *merger) replica(service, slot string, on *api.Node) *skepv1.UsageSeries {
	key, name := seriesKey{service, slot}, service+"."+slot
	switch {
	case service == "":
		key.name, name = on.GetId()+"/"+slot, slot
	case slot == on.GetId():
		name = service + "." + model.NodeName(on)
	}
	r := m.replicas[key]
	if r == nil {
		resources := m.current[service].GetSpec().GetTask().GetResources()
		r = usagehistory.NewUsage(m.history.GetSteps())
		r.Name, r.Service = name, service
		r.Limit, r.Reserved = amounts(resources.GetLimits()), amounts(resources.GetReservations())
		m.replicas[key] = r
		m.history.Replicas = append(m.history.Replicas, r)
	}
	if !slices.Contains(r.GetNodes(), model.NodeName(on)) {
		r.Nodes = append(r.Nodes, model.NodeName(on))
	}
	return r
}

func (m *merger) addRoute(from *skepv1.UsageHistoryAnswer_Route) {
	key := seriesKey{from.GetSubject().GetService(), from.GetSubject().GetName()}
	r := m.routes[key]
	if r == nil {
		r = &mergedRoute{series: usagehistory.NewRoute(m.history.GetSteps()), latencies: make([]latency.Histogram, m.history.GetSteps())}
		r.series.Name, r.series.Service = key.name, key.service
		m.routes[key] = r
		m.history.Routes = append(m.history.Routes, r.series)
	}
	usagehistory.MergeRoute(r.series, from.GetSeries())
	for step := range min(len(r.latencies), len(from.GetLatencies())/latency.Buckets) {
		r.latencies[step].Add((*latency.Histogram)(from.GetLatencies()[step*latency.Buckets:]))
	}
}

// finish returns the history without its events.
func (m *merger) finish() *skepv1.UsageHistory {
	if m.missesRouter {
		clear(m.recorded)
	}
	for _, r := range m.routes {
		r.finish(m.recorded)
	}
	slices.SortFunc(m.history.GetReplicas(), func(a, b *skepv1.UsageSeries) int { return cmp.Compare(sortKey(a), sortKey(b)) })
	slices.SortFunc(m.history.GetRoutes(), func(a, b *skepv1.RouteSeries) int {
		return cmp.Or(cmp.Compare(a.GetName(), b.GetName()), cmp.Compare(a.GetService(), b.GetService()))
	})
	return m.history
}

// sortKey orders the slots of a service by number.
func sortKey(r *skepv1.UsageSeries) string {
	return fmt.Sprintf("%s %100s %v", cmp.Or(r.GetService(), r.GetName()), r.GetName(), r.GetNodes())
}

// finish estimates the percentiles, and marks the steps without requests as unknown unless they were recorded.
func (r *mergedRoute) finish(recorded []bool) {
	p95 := func(h *latency.Histogram, slowest float64) float32 {
		return float32(h.Quantile(0.95, time.Duration(slowest*float64(time.Second))).Seconds())
	}
	var period latency.Histogram
	for step := range r.latencies {
		switch h := &r.latencies[step]; {
		case h.Total() > 0:
			r.series.P95Seconds[step] = p95(h, float64(r.series.GetSlowestSeconds()[step]))
			period.Add(h)
		case !recorded[step]:
			r.series.Requests[step] = usagehistory.Unknown
			r.series.Errors[step] = usagehistory.Unknown
			r.series.PeakRequestsPerMinute[step] = usagehistory.Unknown
		}
	}
	slowest, _ := usagehistory.Peak(r.series.GetSlowestSeconds())
	r.series.PeriodP95Seconds = p95(&period, slowest)
}
