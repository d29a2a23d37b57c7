package hostdirs

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file finds the bind mounts whose data is not where a user may expect it.

// FindingKind is the type of a Finding.
type FindingKind int

// The kinds of findings.
const (
	// LeftBehind is data that a service has written on another node.
	LeftBehind FindingKind = iota
	// Split is a directory that two services of a stack have on different nodes.
	Split
	// Separate is like Split, but may be intended: the services are in different stacks, or constraints keep them apart.
	Separate
)

// Finding is a condition that lasts until a user corrects or dismisses it.
type Finding struct {
	Kind FindingKind
	// Task is the one that should move, and Path the source of its mount.
	Task *api.Task
	Path string
	// Data is where the other data is, and Other the name of the service that uses it, if any.
	Data  *skepv1.BindUse
	Other string
}

// mounter is one bind mount of a running task.
type mounter struct {
	Bind

	service *api.Service
	task    *api.Task
	single  bool
	// uses are those of the service for this path.
	uses []*skepv1.BindUse
}

// mountersOf returns the local bind mounts of running tasks, those of the oldest service first.
func mountersOf(s *store.Snapshot, local func(nodeID, path string) bool) (list []mounter) {
	for service := range s.Services() {
		tasks := running(s, service)
		if len(tasks) == 0 || volumespec.OptsOutOfStay(service.GetSpec().GetAnnotations()) {
			continue
		}
		one, byPath := single(service.GetSpec()), map[string][]*skepv1.BindUse{}
		if one {
			tasks = tasks[:1]
		}
		for _, u := range usesOf(s, model.NameOf(service)).GetUses() {
			byPath[u.GetPath()] = append(byPath[u.GetPath()], u)
		}
		for _, t := range tasks {
			for _, b := range Binds(t.GetSpec()) {
				if local(t.GetNodeId(), b.Path) {
					list = append(list, mounter{b, service, t, one, byPath[b.Path]})
				}
			}
		}
	}
	slices.SortStableFunc(list, func(a, b mounter) int { return byAge(a.service, b.service) })
	return list
}

func (m mounter) apartFrom(o mounter) bool {
	return m.service != o.service && m.task.GetNodeId() != o.task.GetNodeId() && m.Shares(o.Bind)
}

// Findings returns the findings about the services within a snapshot's scope. local reports whether a path is on a node's
// own disk.
func Findings(s *store.Snapshot, local func(nodeID, path string) bool) (list []Finding) {
	all := mountersOf(s, local)
	left := map[*api.Service]bool{}
	for _, m := range all {
		for _, u := range m.uses {
			if u.GetLeftAt() != nil && u.GetNodeId() != m.task.GetNodeId() && !left[m.service] {
				left[m.service] = true
				list = append(list, Finding{Kind: LeftBehind, Task: m.task, Path: m.Path, Data: u})
			}
		}
	}
	return append(list, splits(s, slices.DeleteFunc(all, func(m mounter) bool {
		return left[m.service] || slices.ContainsFunc(m.uses, (*skepv1.BindUse).GetAccepted)
	}))...)
}

// splits returns at most one finding for each service that is not on the node of the oldest writer of its directory.
func splits(s *store.Snapshot, all []mounter) (list []Finding) {
	var candidates []Finding
	settled := map[*api.Task]bool{} // those that are beside an older writer
	for _, writer := range all {
		if writer.ReadOnly || !writer.single {
			continue
		}
		for _, m := range all {
			switch {
			case !m.apartFrom(writer):
				settled[m.task] = settled[m.task] || m.service != writer.service && m.Shares(writer.Bind)
			case settled[m.task] && !settled[writer.task] && m.single:
				candidates = append(candidates, split(s, writer, m))
			default:
				candidates = append(candidates, split(s, m, writer))
			}
		}
	}
	// No service is told to join one that is told to move.
	moves, stays := map[string]bool{}, map[string]bool{}
	for _, kind := range []FindingKind{Split, Separate} {
		for _, f := range candidates {
			if name := f.Task.GetServiceAnnotations().GetName(); f.Kind == kind && !moves[name] && !stays[name] && !moves[f.Other] {
				list, moves[name], stays[f.Other] = append(list, f), true, true
			}
		}
	}
	return list
}

// split returns the finding that m should join another.
func split(s *store.Snapshot, m, other mounter) Finding {
	spec, node := m.service.GetSpec(), s.Node(other.task.GetNodeId())
	f := Finding{
		Kind: Separate, Task: m.task, Path: m.Path, Other: model.NameOf(other.service),
		Data: &skepv1.BindUse{Path: other.Path, NodeId: node.GetId(), Hostname: model.NodeName(node)},
	}
	isSameStack := stackname.FromLabel(spec.GetAnnotations()) == stackname.FromLabel(other.service.GetSpec().GetAnnotations())
	if isSameStack && allows(s, spec, node.GetId()) {
		f.Kind = Split
	}
	return f
}
