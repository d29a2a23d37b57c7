package backups

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file decides when the swarm's own state is backed up.

// The only file in a snapshot of the state, and the tag that an Extra one has in place of SwarmTag.
const (
	SwarmFile     = "swarm.backup"
	ExtraSwarmTag = "extra-" + SwarmTag
)

// ChangeDelay is how long after a change of the InputsOf a target the state is backed up. One backup covers all
// changes of that time.
const ChangeDelay = 5 * time.Minute

// Inputs identifies the versions of the secrets and stored variables of a state; it is "" if there are none. Newer data
// may be of no use without them, and unlike services, they cannot be deployed again from a file. It depends on no
// value.
func Inputs(s *store.Snapshot) string {
	sum, found := sha256.New(), false
	add := func(o model.Object) {
		found = true
		_, _ = fmt.Fprintln(sum, o.GetId(), o.GetMeta().GetVersion().GetIndex()) // a hash does not fail
	}
	for secret := range s.Whole().Secrets() {
		add(secret)
	}
	for variables := range s.Whole().Below(model.VariablesKind) {
		add(variables)
	}
	if !found {
		return ""
	}
	return hex.EncodeToString(sum.Sum(nil)[:16])
}

// InputsOf returns the Inputs, which for a target with --all also identify what is deployed. Scaling and the runs of
// jobs do not change them.
func InputsOf(s *store.Snapshot, t *skepv1.BackupTarget) string {
	if !t.GetAll() {
		return Inputs(s)
	}
	sum := sha256.New()
	_, _ = fmt.Fprintln(sum, Inputs(s)) // a hash does not fail
	for service := range s.Whole().Services() {
		if spec := service.GetSpec(); workload.OneOffOf(spec.GetAnnotations()) == "" {
			deployed := &api.ServiceSpec{Annotations: spec.GetAnnotations(), Endpoint: spec.GetEndpoint(), Task: &api.TaskSpec{
				Runtime: spec.GetTask().GetRuntime(), Placement: spec.GetTask().GetPlacement(), Networks: spec.GetTask().GetNetworks(),
			}}
			data, _ := proto.MarshalOptions{Deterministic: true}.Marshal(deployed) // it has been stored
			_, _ = sum.Write(append(data, service.GetId()...))
		}
	}
	return hex.EncodeToString(sum.Sum(nil)[:16])
}

// Lag measures for how long the last backup of the state has had other Inputs than the state. The zero value has seen no
// difference; assign it when a backup begins. Losing a Lag only restarts the wait.
type Lag struct{ since time.Time }

// Observe compares the Inputs of the last backup with the current ones, and reports whether a backup is due for that.
func (l *Lag) Observe(saved, current string, now time.Time) bool {
	if saved == current {
		l.since = time.Time{}
		return false
	}
	if l.since.IsZero() || l.since.After(now) {
		l.since = now
	}
	return now.Sub(l.since) >= ChangeDelay
}

// StateBackup is a kind of backup of the swarm's state. Each kind has its own retention, so that extra backups never
// displace daily ones.
type StateBackup string

// The kinds of backups of the state.
const (
	NoStateBackup StateBackup = ""
	Daily         StateBackup = "daily"
	// Extra follows a change of the Inputs, or a user's request.
	Extra StateBackup = "extra"
)

// extraCopies is how many Extra backups a target keeps.
const extraCopies = 7

// Tag returns the tag that has the name of the Owner in a snapshot of this kind.
func (kind StateBackup) Tag() string {
	if kind == Extra {
		return ExtraSwarmTag
	}
	return SwarmTag
}

// Expired returns the IDs of the snapshots of this kind that expire with a new one. The list is oldest first. Those of
// other owners stay: a new swarm on the same target must not age out the backups of the one that it replaces.
func (kind StateBackup) Expired(earlier []Snapshot, owner Owner, clock time.Time) (ids []string) {
	var own []*skepv1.VolumeBackup
	for _, s := range earlier {
		if owner.Owns(s.Value(kind.Tag()), s.Time) {
			own = append(own, &skepv1.VolumeBackup{Snapshot: s.ID, Time: timestamppb.New(s.Time)})
		}
	}
	own = append(own, &skepv1.VolumeBackup{Time: timestamppb.New(clock)})
	expired := own[:max(0, len(own)-extraCopies)]
	if kind == Daily {
		expired = Retention{Keep: map[string]int{"daily": 7, "weekly": 4}, Within: Recent}.Expired(own)
	}
	for _, b := range expired {
		ids = append(ids, b.GetSnapshot())
	}
	return ids
}

// SwarmCopyDue returns the backup of the swarm's state that is due on a target. changed is the result of Lag.Observe. A
// daily one is also due when the last lacks the schedule of one of the slots, which a swarm restored from it would not
// back up.
func SwarmCopyDue(t *skepv1.BackupTarget, slots []*skepv1.BackupStatus, changed bool, clock time.Time) StateBackup {
	last, daily := t.GetSwarmCopy(), past(t.GetSwarmDailyAt(), clock)
	failed, requested := last.GetError() != "", SwarmCopyRequested(t)
	isNewer := func(s *skepv1.BackupStatus) bool {
		return s.GetSince().AsTime().After(daily) && !s.GetSince().AsTime().After(clock)
	}
	switch {
	case !t.GetSwarm(), failed && !requested && retryAt(last, clock).After(clock):
		return NoStateBackup
	case !daily.Add(24 * time.Hour).After(clock), slices.ContainsFunc(slots, isNewer):
		return Daily
	case failed, requested, changed:
		return Extra
	default:
		return NoStateBackup
	}
}

// SwarmCopyRequested reports whether a user's request for a backup of the swarm's state on a target has no result yet.
func SwarmCopyRequested(t *skepv1.BackupTarget) bool {
	return t.GetSwarm() && t.GetSwarmRequests() > t.GetSwarmCopy().GetRequests()
}
