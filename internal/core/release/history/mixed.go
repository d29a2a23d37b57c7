package history

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file finds the stacks that run two releases, because only some services of a deployment were rolled back.

// markFailure notes that a service was rolled back from a stack revision, if that is of the stack's last deployment.
func markFailure(tx *store.Tx, failed *api.Service, revision uint64) error {
	stack := stackOf(failed.GetSpec())
	resource, record := stackRecord(tx.Snapshot(), stack)
	isDeployment := record.GetDeploymentRevision() == revision && !slices.Contains([]string{"", rollbackDigest}, record.GetDeploymentDigest())
	isRecorded := record.GetFailed().GetDigest() == record.GetDeploymentDigest() || record.GetRollback() != nil
	if !isDeployment || isRecorded {
		return nil
	}
	record.Failed = &skepv1.FailedDeployment{Digest: record.GetDeploymentDigest(), Revision: revision}
	return putStack(tx, stack, resource, record)
}

// supersedeFailure forgets a failed deployment in favor of a complete one, unless that has left out a service that was
// rolled back.
func supersedeFailure(tx *store.Tx, stack, digest string, services []string) error {
	resource, record := stackRecord(tx.Snapshot(), stack)
	if record.GetFailed() == nil || record.GetFailed().GetDigest() == digest {
		return nil
	}
	rolledBack, _ := Mixed(tx.Snapshot(), stack)
	if slices.ContainsFunc(rolledBack, func(name string) bool { return !slices.Contains(services, name) }) {
		return nil
	}
	record.Failed = nil
	return putStack(tx, stack, resource, record)
}

// Mixed returns the names of the services that a stack's last deployment could not update, and of those that it has
// updated. Both are empty unless there are some of each. Jobs do not count.
func Mixed(s *store.Snapshot, stack string) (rolledBack, updated []string) {
	_, record := stackRecord(s, stack)
	if record.GetFailed() == nil {
		return nil, nil
	}
	for _, m := range record.GetMembers() {
		service, revisions := s.Service(m.GetServiceId()), Of(s, m.GetServiceId())
		before := slices.IndexFunc(revisions, func(r Revision) bool { return r.stack < record.GetFailed().GetRevision() })
		if service == nil || model.IsJob(service.GetSpec()) || before <= 0 {
			continue
		}
		switch {
		case !SameTasks(revisions[0].Spec, revisions[before].Spec):
			updated = append(updated, model.NameOf(service))
		case slices.ContainsFunc(revisions[:before], func(r Revision) bool { return r.Who == AutomaticRollback }):
			rolledBack = append(rolledBack, model.NameOf(service))
		}
	}
	if len(rolledBack) == 0 || len(updated) == 0 {
		return nil, nil
	}
	return slices.Sorted(slices.Values(rolledBack)), slices.Sorted(slices.Values(updated))
}

// SameTasks reports whether two revisions run the same tasks, apart from restarts.
func SameTasks(a, b *api.ServiceSpec) bool {
	x, y := proto.CloneOf(specdiff.Normal(a).GetTask()), specdiff.Normal(b).GetTask()
	x.ForceUpdate = y.GetForceUpdate()
	return proto.Equal(x, y)
}
