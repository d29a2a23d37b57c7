package health

import (
	"cmp"
	"maps"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
)

const (
	// MaxFaults bounds the faults of each kind in a node's report.
	MaxFaults = 100
	// maxAnonymous bounds the anonymous volumes in it.
	maxAnonymous = 2000
	// maxLocalPaths bounds the sources of bind mounts in it.
	maxLocalPaths = 2000
	// stopMemory is how long the time when a task stopped serving is kept. After that, its status time is close enough.
	stopMemory = 10 * time.Minute
)

// Observer records a leader's observations during its term. It is not safe for concurrent use.
type Observer struct {
	reports map[string]*skepv1.NodeReport
	nodes   map[string]*timestamppb.Timestamp
	stopped map[string]*timestamppb.Timestamp
}

// NewObserver returns an Observer that has observed nothing.
func NewObserver() *Observer {
	return &Observer{
		reports: map[string]*skepv1.NodeReport{}, nodes: map[string]*timestamppb.Timestamp{}, stopped: map[string]*timestamppb.Timestamp{},
	}
}

// Apply records a change of the state.
func (o *Observer) Apply(e model.Event, now time.Time) {
	switch old := e.Old.(type) {
	case *api.Node:
		switch n, ok := e.New.(*api.Node); {
		case !ok:
			delete(o.nodes, old.GetId())
			delete(o.reports, old.GetId())
		case n.GetStatus().GetState() == old.GetStatus().GetState():
		case isDown(n) && old.GetStatus().GetState() != api.NodeStatus_READY: // it has been unavailable since the previous state began
			o.nodes[n.GetId()] = cmp.Or(o.nodes[n.GetId()], old.GetMeta().GetUpdatedAt(), stamp(now))
		default:
			o.nodes[n.GetId()] = stamp(now)
		}
	case *api.Task:
		up := func(t *api.Task) bool { return wanted(t) && workload.Ready(t) }
		if t, ok := e.New.(*api.Task); !ok {
			delete(o.stopped, old.GetId())
		} else if up(old) && !up(t) {
			o.stopped[t.GetId()] = stamp(now)
		} else if up(t) {
			delete(o.stopped, t.GetId())
		}
	}
}

// Report replaces the report of a node. It takes ownership of r, and converts its times to the leader's clock.
func (o *Observer) Report(nodeID string, r *skepv1.NodeReport, now time.Time) {
	entries := len(r.GetPaths()) + len(r.GetTasks()) + len(r.GetVolumeErrors()) + len(r.GetAnonymousVolumes()) + len(r.GetLocalPaths())
	if entries == 0 && r.GetNetworkError()+r.GetRouterError() == "" && r.GetReadableBackups() == nil {
		delete(o.reports, nodeID)
		return
	}
	convert := func(t *timestamppb.Timestamp) *timestamppb.Timestamp {
		return stamp(now.Add(-max(0, timeOf(r.GetSentAt()).Sub(timeOf(t)))))
	}
	r.Paths, r.Tasks = r.GetPaths()[:min(len(r.GetPaths()), MaxFaults)], r.GetTasks()[:min(len(r.GetTasks()), MaxFaults)]
	r.AnonymousVolumes = r.GetAnonymousVolumes()[:min(len(r.GetAnonymousVolumes()), maxAnonymous)]
	r.LocalPaths = r.GetLocalPaths()[:min(len(r.GetLocalPaths()), maxLocalPaths)]
	if b := r.GetReadableBackups(); b != nil {
		b.Files = b.GetFiles()[:min(len(b.GetFiles()), MaxFaults)]
	}
	for _, f := range r.GetPaths() {
		f.Since = convert(f.GetSince())
	}
	for _, f := range r.GetTasks() {
		f.Since = convert(f.GetSince())
	}
	if r.GetNetworkError() != "" {
		r.NetworkErrorSince = convert(r.GetNetworkErrorSince())
	}
	if r.GetRouterError() != "" {
		r.RouterErrorSince = convert(r.GetRouterErrorSince())
	}
	r.SentAt = stamp(now)
	o.reports[nodeID] = r
}

// AnonymousVolumes returns what the node of a task has reported about its anonymous volumes. The values are shared.
func (o *Observer) AnonymousVolumes(t *api.Task) []*skepv1.AnonymousVolume {
	var list []*skepv1.AnonymousVolume
	for _, v := range o.reports[t.GetNodeId()].GetAnonymousVolumes() {
		if v.GetTaskId() == t.GetId() {
			list = append(list, v)
		}
	}
	return list
}

// Observations returns a copy of what was observed. Its values are shared and must not be changed.
func (o *Observer) Observations(now time.Time) *skepv1.Observations {
	maps.DeleteFunc(o.stopped, func(_ string, at *timestamppb.Timestamp) bool { return now.Sub(at.AsTime()) > stopMemory })
	return &skepv1.Observations{
		Reports: maps.Clone(o.reports), NodeSince: maps.Clone(o.nodes), TaskStopped: maps.Clone(o.stopped), Now: stamp(now),
	}
}
