package hostdirs

import (
	"cmp"
	"io"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file records on which nodes services have used their bind mounts.

const (
	// maxFormer bounds the uses in a record beyond those of the running task.
	maxFormer = 32
	// maxRemoved bounds the records of removed services. The oldest of either are dropped.
	maxRemoved = 256
)

func uses() store.Collection[*skepv1.BindUses] {
	return store.Collection[*skepv1.BindUses]{Kind: model.BindUsesKind, Description: "the nodes on which a service has used host paths"}
}

// usesOf returns the record of a service, which is empty if there is none.
func usesOf(s *store.Snapshot, service string) *skepv1.BindUses {
	return cmp.Or(uses().Get(s.Whole(), service), &skepv1.BindUses{Service: service})
}

func serviceNamed(s *store.Snapshot, name string) *api.Service {
	return s.Service(s.IDByName(model.Services, name))
}

// running returns the running tasks of a replicated service with bind mounts, newest first.
func running(s *store.Snapshot, service *api.Service) (list []*api.Task) {
	if service.GetSpec().GetReplicated() == nil || len(Binds(service.GetSpec().GetTask())) == 0 {
		return nil
	}
	for t := range s.TasksByService(service.GetId()) {
		if t.GetDesiredState() == api.TaskState_RUNNING && t.GetStatus().GetState() == api.TaskState_RUNNING && !down(s.Node(t.GetNodeId())) {
			list = append(list, t)
		}
	}
	slices.SortFunc(list, func(a, b *api.Task) int { return byAge(b, a) })
	return list
}

// byAge orders objects from the oldest to the newest.
func byAge[T model.Object](a, b T) int {
	return cmp.Or(a.GetMeta().GetCreatedAt().AsTime().Compare(b.GetMeta().GetCreatedAt().AsTime()), cmp.Compare(a.GetId(), b.GetId()))
}

// Observe returns the record of a service as it follows from its newest task, or nil if it has not changed. The uses of
// a service with several replicas name no node.
func Observe(s *store.Snapshot, service *api.Service, now time.Time) *skepv1.BindUses {
	tasks, spec := running(s, service), service.GetSpec()
	if len(tasks) == 0 {
		return nil
	}
	stored, binds := usesOf(s, model.NameOf(service)), Binds(tasks[0].GetSpec())
	var node *api.Node
	if single(spec) {
		node = s.Node(tasks[0].GetNodeId())
	}
	current := make([]*skepv1.BindUse, len(binds))
	for i, b := range binds {
		current[i] = &skepv1.BindUse{
			Path: b.Path, NodeId: node.GetId(), Hostname: node.GetDescription().GetHostname(), Written: !b.ReadOnly && node != nil,
		}
	}
	var former []*skepv1.BindUse
	for _, u := range proto.CloneOf(stored).GetUses() {
		switch i := slices.IndexFunc(binds, Bind{Path: u.GetPath()}.samePath); {
		case i >= 0 && sameHost(s, u, current[i]):
			current[i].Accepted, current[i].Written = u.GetAccepted(), current[i].GetWritten() || u.GetWritten()
		case i < 0 || u.GetLeftAt() != nil:
			former = append(former, u)
		case node != nil && u.GetWritten() && !redirected(s, spec, u.GetNodeId(), node.GetId()):
			u.LeftAt, u.Accepted = timestamppb.New(now), false
			former = append(former, u)
		}
	}
	r := &skepv1.BindUses{Service: stored.GetService(), Uses: slices.Concat(former[max(0, len(former)-maxFormer):], current)}
	if proto.Equal(r, stored) {
		return nil
	}
	return r
}

// sameHost reports whether two uses are on one host, which may have joined again under a new ID.
func sameHost(s *store.Snapshot, old, current *skepv1.BindUse) bool {
	return old.GetNodeId() == current.GetNodeId() || old.GetHostname() == current.GetHostname() && down(s.Node(old.GetNodeId()))
}

// redirected reports whether a user has sent a service to its data with a constraint, and so needs no reminder.
func redirected(s *store.Snapshot, spec *api.ServiceSpec, from, to string) bool {
	return s.Node(from) != nil && !allows(s, spec, from) && HasData(s, spec, to)
}

// HasData reports whether a service has left data on a node, or shares a directory with a service that is there.
func HasData(s *store.Snapshot, spec *api.ServiceSpec, nodeID string) bool {
	binds := Binds(spec.GetTask())
	for _, r := range uses().List(s.Whole(), "") {
		for _, u := range r.GetUses() {
			relevant := r.GetService() == spec.GetAnnotations().GetName() || u.GetLeftAt() == nil && serviceNamed(s.Whole(), r.GetService()) != nil
			if relevant && u.GetNodeId() == nodeID && slices.ContainsFunc(binds, Bind{u.GetPath(), !u.GetWritten()}.Shares) {
				return true
			}
		}
	}
	return false
}

// Save stores a result of Observe.
func Save(tx *store.Tx, random io.Reader, r *skepv1.BindUses) error {
	if r == nil {
		return nil
	}
	if uses().Resource(tx.Snapshot(), r.GetService()) == nil {
		if err := dropOldest(tx); err != nil {
			return err
		}
	}
	return uses().Put(tx, random, r.GetService(), r)
}

// dropOldest removes the oldest record of a removed service, if there are too many.
func dropOldest(tx *store.Tx) error {
	s := tx.Snapshot()
	removed := slices.DeleteFunc(slices.Collect(s.Below(model.BindUsesKind)), func(resource *api.Resource) bool {
		r := uses().Decode(resource)
		return r == nil || serviceNamed(s, r.GetService()) != nil
	})
	if len(removed) < maxRemoved {
		return nil
	}
	return tx.Remove(model.Resources, slices.MinFunc(removed, byAge).GetId())
}

// Used returns the paths on which tasks of some existing services have run.
func Used(s *store.Snapshot, services []string) map[string]bool {
	used := map[string]bool{}
	for _, name := range services {
		service := serviceNamed(s, name)
		if service == nil {
			continue
		}
		for _, u := range usesOf(s, name).GetUses() {
			used[u.GetPath()] = true
		}
		for t := range s.TasksByService(service.GetId()) { // jobs have no record, nor have tasks that ended before an upgrade
			for _, b := range Binds(t.GetSpec()) {
				used[b.Path] = used[b.Path] || t.GetStatus().GetContainer().GetContainerId() != ""
			}
		}
	}
	return used
}

// LastNode returns the node on which a service has last used its bind mounts. Both are "" if that is unknown.
func LastNode(s *store.Snapshot, service string) (nodeID, hostname string) {
	for _, u := range usesOf(s, service).GetUses() {
		if u.GetLeftAt() == nil && u.GetNodeId() != "" {
			return u.GetNodeId(), u.GetHostname()
		}
	}
	return "", ""
}

// Written returns the paths that services may write to, or are known to have written to.
func Written(s *store.Snapshot) (paths []string) {
	for service := range s.Whole().Services() {
		for _, b := range Binds(service.GetSpec().GetTask()) {
			if !b.ReadOnly {
				paths = append(paths, b.Path)
			}
		}
	}
	for _, r := range uses().List(s.Whole(), "") {
		for _, u := range r.GetUses() {
			if u.GetWritten() {
				paths = append(paths, u.GetPath())
			}
		}
	}
	return paths
}
