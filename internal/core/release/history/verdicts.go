package history

import (
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// This file copies the verdicts of rollouts to their revisions, which outlive them.

// Same reports whether two specs are equivalent, ignoring registry credentials.
func Same(a, b *api.ServiceSpec) bool {
	if specdiff.OtherImageOrSecrets(a.GetTask(), b.GetTask()) {
		return false
	}
	a, b = Bare(a), Bare(b)
	return proto.Equal(a, b) || proto.Equal(specdiff.Normal(a), specdiff.Normal(b))
}

// Incomplete reports whether a service's update has not succeeded, so that a rollback may need its previous spec.
func Incomplete(s *store.Snapshot, service *api.Service) bool {
	if service.GetPreviousSpec() == nil {
		return false
	}
	r := rollout.CurrentOf(s, service)
	return !r.GetStable() && !rollout.IsRollback(r) && r.GetKind() != rollout.Create
}

// IncompletePrevious returns the number of the revision that holds a service's previous spec if its update did not
// complete, as after a manual rollback of a failed update. Otherwise it returns zero.
func IncompletePrevious(s *store.Snapshot, service *api.Service) uint64 {
	if service.GetPreviousSpec() == nil {
		return 0
	}
	var number uint64
	for _, r := range Of(s, service.GetId()) {
		if Same(r.Spec, service.GetPreviousSpec()) {
			if !r.Incomplete {
				return 0
			}
			number = max(number, r.Number)
		}
	}
	return number
}

// markReplaced marks the revisions of the rollout that a change from before to after has ended, unless they have worked.
// known are the service's revisions.
func markReplaced(tx *store.Tx, before, after *api.Service, known []Revision, author Author) error {
	current := Current(before, known)
	if current < 0 || orch.SameTemplate(before.GetSpec(), after.GetSpec()) {
		return nil
	}
	record := rollout.Of(tx.Snapshot(), after)
	ended := rollout.Find(record, rollout.Current(record).GetId()-1)
	isIncomplete := ended != nil && !ran(ended, before.GetSpec())
	isUnstable := !isIncomplete && author.IsUnstable != nil && author.IsUnstable(before)
	if !isIncomplete && !isUnstable {
		return nil
	}
	for _, r := range ofTemplate(known[current:]) {
		r.Incomplete, r.Unstable = r.Incomplete || isIncomplete, r.Unstable || isUnstable
		if err := put(tx, before, r); err != nil {
			return err
		}
	}
	return nil
}

// ran reports whether the spec of a rollout counts as one that has run. A first version has had nothing to replace, and a
// scheduled job may not have been due: for these, only a failure counts.
func ran(r *skepv1.Rollout, spec *api.ServiceSpec) bool {
	verdict := rollout.Verdict(r)
	return verdict == rollout.VerdictStable || verdict == rollout.VerdictUntried && (r.GetKind() == rollout.Create || workload.Scheduled(spec))
}

// WithVerdicts is Of for an existing service, with the revisions of an unproven rollout marked as incomplete.
func WithVerdicts(s *store.Snapshot, service *api.Service) []Revision {
	list := Of(s, service.GetId())
	if Current(service, list) == 0 && !ran(rollout.CurrentOf(s, service), service.GetSpec()) { // else it is not recorded yet
		for i := range ofTemplate(list) {
			list[i].Incomplete = true
		}
	}
	return list
}

// ofTemplate returns the leading revisions that have the template of the first, such as those that scaling has added.
func ofTemplate(list []Revision) []Revision {
	n := 1
	for n < len(list) && list[n].replacedIn == 0 && orch.SameTemplate(list[n].Spec, list[0].Spec) {
		n++
	}
	return list[:n]
}
