package history

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file tells what a deployment has changed.

// Change is what a stack revision has done to a service.
type Change struct {
	Name string
	// Service is nil if it was removed.
	Service *api.Service
	// IsNew is set if it was created.
	IsNew bool
}

// ChangesOf returns the changes of some stack revisions that no later one has superseded, by name. A restart
// supersedes nothing.
func ChangesOf(s *store.Snapshot, stack string, revisions []uint64) (list []Change) {
	_, record := stackRecord(s, stack)
	for _, m := range record.GetMembers() {
		if known := withoutRestarts(Of(s, m.GetServiceId()), revisions); len(known) > 0 && slices.Contains(revisions, known[0].stack) {
			list = append(list, Change{
				Name: known[0].Spec.GetAnnotations().GetName(), Service: s.Service(m.GetServiceId()), IsNew: known[0].Number == 1,
			})
		}
	}
	slices.SortFunc(list, func(a, b Change) int { return strings.Compare(a.Name, b.Name) })
	return list
}

// StillRunning returns the services whose tasks are those that some revisions of a stack have given them, by name. They
// may have been scaled since, or have returned from a later release.
func StillRunning(s *store.Snapshot, stack string, revisions []uint64) (list []Change) {
	_, record := stackRecord(s, stack)
	for _, m := range record.GetMembers() {
		service, known := s.Service(m.GetServiceId()), Of(s, m.GetServiceId())
		at := slices.IndexFunc(known, func(r Revision) bool { return slices.Contains(revisions, r.stack) })
		if service == nil || at < 0 {
			continue
		}
		isUnchanged := !slices.ContainsFunc(known[:at], func(r Revision) bool { return !SameButScale(r.Spec, known[at].Spec) })
		hasReturned := slices.ContainsFunc(known[:at], Revision.isRollback) && SameTasks(known[0].Spec, known[at].Spec)
		if isUnchanged || hasReturned {
			list = append(list, Change{Name: model.NameOf(service), Service: service, IsNew: known[at].Number == 1})
		}
	}
	slices.SortFunc(list, func(a, b Change) int { return strings.Compare(a.Name, b.Name) })
	return list
}

// withoutRestarts drops the restarts at the beginning of a list, unless they belong to some stack revisions.
func withoutRestarts(list []Revision, revisions []uint64) []Revision {
	for len(list) > 1 && !slices.Contains(revisions, list[0].stack) && isRestart(list[1], list[0]) {
		list = list[1:]
	}
	return list
}

// isRestart reports whether a revision has only restarted the tasks of the one before it.
func isRestart(before, r Revision) bool {
	return r.Spec.GetTask().GetForceUpdate() > before.Spec.GetTask().GetForceUpdate() && SameButRestart(before.Spec, r.Spec)
}

// SameButRestart is Same for specs that may differ in a restart.
func SameButRestart(a, b *api.ServiceSpec) bool {
	if a.GetTask().GetForceUpdate() != b.GetTask().GetForceUpdate() {
		a = model.Clone(a)
		a.Task.ForceUpdate = b.GetTask().GetForceUpdate()
	}
	return Same(a, b)
}

// RolledBackFrom returns the names of the services whose changes in some stack revisions were rolled back
// automatically, sorted.
func RolledBackFrom(s *store.Snapshot, stack string, revisions []uint64) (names []string) {
	_, record := stackRecord(s, stack)
	for _, m := range record.GetMembers() {
		known := Of(s, m.GetServiceId())
		if len(known) > 1 && known[0].Who == AutomaticRollback && slices.Contains(revisions, withoutRestarts(known[1:], revisions)[0].stack) {
			names = append(names, known[0].Spec.GetAnnotations().GetName())
		}
	}
	slices.Sort(names)
	return names
}

// RevisionOfDeployment returns the stack revision to which a transaction of the deployment with a digest has added, or
// zero.
func RevisionOfDeployment(tx *store.Tx, stack, digest string) uint64 {
	resource, record := stackRecord(tx.Snapshot(), stack)
	isChanged := slices.ContainsFunc(tx.Events(), func(e model.Event) bool {
		r, _ := e.New.(*api.Resource)
		return r != nil && r.GetId() == resource.GetId()
	})
	if !isChanged || record.GetDeploymentDigest() != digest {
		return 0
	}
	return record.GetDeploymentRevision()
}

// RevisionOfRollback is RevisionOfDeployment for a user's rollback.
func RevisionOfRollback(tx *store.Tx, stack string) uint64 {
	return RevisionOfDeployment(tx, stack, rollbackDigest)
}

// SameUser reports whether two authors are one user, or tasks of one service.
func SameUser(a, b string) bool { return userOf(a) == userOf(b) }
