package reruns

import (
	"io"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// maxTransfers bounds the transfers that are remembered for a migration.
const maxTransfers = 10

// NoteTransfer records that a restore, a revert or a failover has given its slots the data of an earlier time.
func NoteTransfer(tx *store.Tx, random io.Reader, t *skepv1.VolumeTransfer, dataTime time.Time) error {
	s := tx.Snapshot().Whole()
	affected := affectedBy(s, t)
	var stacks []string
	for _, service := range affected {
		if stack := stackOf(service); stack != "" && !slices.Contains(stacks, stack) {
			stacks = append(stacks, stack)
		}
	}
	transfer := &skepv1.ReplacedData_Transfer{Id: t.GetId(), At: timestamppb.New(tx.Now()), DataTime: timestamppb.New(dataTime)}
	for _, stack := range stacks {
		err := deployments.EditHistory(tx, random, stack, func(h *skepv1.DeploymentHistory) {
			for _, migration := range migrationsOf(s, stack) {
				name := model.NameOf(migration)
				if !noteRevert(replacedData(h, name), t) && dataTime.Before(lastRun(s, migration)) && ownsData(s, migration, affected) {
					addTransfer(h, name, transfer)
				}
			}
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// affectedBy returns the services whose data a transfer replaces.
func affectedBy(s *store.Snapshot, t *skepv1.VolumeTransfer) (list []*api.Service) {
	for _, slot := range t.GetSlots() {
		if service := volumes.Service(s, slot); service != nil {
			list = append(list, service)
		}
	}
	return list
}

// ownsData reports whether one of some services has the data of a migration. That is what the migration or its
// dependencies mount, or else all protected data of its stack.
func ownsData(s *store.Snapshot, migration *api.Service, services []*api.Service) bool {
	var sources []string
	for _, name := range deployments.DependenciesOf(s, stackOf(migration)).Needs(model.NameOf(migration)) {
		sources = append(sources, writtenBy(s.Service(s.IDByName(model.Services, name)).GetSpec())...)
	}
	return slices.ContainsFunc(services, func(service *api.Service) bool {
		if len(sources) == 0 {
			return stackOf(service) == stackOf(migration) && volumes.Protects(s, service.GetSpec())
		}
		return slices.ContainsFunc(service.GetSpec().GetTask().GetContainer().GetMounts(), func(m *api.Mount) bool {
			return slices.Contains(sources, m.GetSource())
		})
	})
}

// writtenBy returns the volumes and directories that a spec, which may be nil, writes to.
func writtenBy(spec *api.ServiceSpec) (sources []string) {
	for _, m := range spec.GetTask().GetContainer().GetMounts() {
		if volumespec.PersistsWrites(m) && !strings.HasSuffix(m.GetSource(), ".sock") {
			sources = append(sources, m.GetSource())
		}
	}
	return sources
}

// lastRun returns when a migration has last ended, or else when it was written. It is zero while its first attempt is due.
func lastRun(s *store.Snapshot, migration *api.Service) (at time.Time) {
	current := rollout.CurrentOf(s, migration)
	for t := range s.TasksByService(migration.GetId()) {
		state := t.GetStatus().GetState()
		if (state == api.TaskState_COMPLETE || state == api.TaskState_FAILED) && rollout.Owns(current, t) && model.StatusTime(t).After(at) {
			at = model.StatusTime(t)
		}
	}
	hasEnded := rollout.Finished(current) || current.GetAbandoned()
	if revisions := history.Of(s, migration.GetId()); at.IsZero() && hasEnded && len(revisions) > 0 { // as after the loss of its node
		return revisions[0].At.AsTime()
	}
	return at
}

func replacedData(h *skepv1.DeploymentHistory, migration string) *skepv1.ReplacedData {
	for _, r := range h.GetReplacedData() {
		if r.GetMigration() == migration {
			return r
		}
	}
	return nil
}

func addTransfer(h *skepv1.DeploymentHistory, migration string, t *skepv1.ReplacedData_Transfer) {
	r := replacedData(h, migration)
	if r == nil {
		r = &skepv1.ReplacedData{Migration: migration}
		h.ReplacedData = append(h.ReplacedData, r)
	}
	r.Transfers = append(r.GetTransfers()[max(0, len(r.GetTransfers())+1-maxTransfers):], t)
}

// noteRevert reports whether a transfer reverts one in a record, which may be nil, and notes that.
func noteRevert(r *skepv1.ReplacedData, t *skepv1.VolumeTransfer) bool {
	for _, earlier := range r.GetTransfers() {
		if earlier.GetId() == t.GetReverts() {
			earlier.Id, earlier.Reverted = t.GetId(), !earlier.GetReverted()
			return true
		}
	}
	return false
}

// oldestData returns the transfer in a record that has brought back the oldest data and is not reverted, or nil.
func oldestData(r *skepv1.ReplacedData) (oldest *skepv1.ReplacedData_Transfer) {
	for _, t := range r.GetTransfers() {
		isInEffect := !t.GetReverted() && !isNewVolume(t)
		if isInEffect && (oldest == nil || t.GetDataTime().AsTime().Before(oldest.GetDataTime().AsTime())) {
			oldest = t
		}
	}
	return oldest
}

// WasRestored reports whether the data of a migration has been replaced since its last attempt.
func WasRestored(s *store.Snapshot, migration *api.Service) bool {
	h := deployments.Histories().Get(s, stackOf(migration))
	return oldestData(replacedData(h, model.NameOf(migration))) != nil
}

// Missing is a migration whose changes the running code expects, and its data lacks.
type Missing struct {
	Migration *api.Service
	// Since is when the data was replaced.
	Since time.Time
	// IsRolledBack is set if the code is older than the migration's current version.
	IsRolledBack bool
}

// MissingIn returns the migrations of a stack that are Missing. One that has failed is not: its release has not begun.
func MissingIn(s *store.Snapshot, stack string) (list []Missing) {
	for _, r := range deployments.Histories().Get(s, stack).GetReplacedData() {
		migration, t := s.Service(s.IDByName(model.Services, r.GetMigration())), oldestData(r)
		if migration == nil || t == nil || !rollout.Finished(rollout.CurrentOf(s, migration)) || lastRun(s, migration).After(t.GetAt().AsTime()) {
			continue
		}
		expected, isRolledBack := expectedRun(s, migration)
		if !isRolledBack || t.GetDataTime().AsTime().Before(expected) {
			list = append(list, Missing{Migration: migration, Since: t.GetAt().AsTime(), IsRolledBack: isRolledBack})
		}
	}
	return list
}

// expectedRun reports whether a rollback has kept a migration, and its dependents have not been deployed since. It then
// returns when the migration was deployed for the code that runs, or zero if that is unknown.
func expectedRun(s *store.Snapshot, migration *api.Service) (at time.Time, isRolledBack bool) {
	stack := stackOf(migration)
	if !slices.Contains(deployments.Histories().Get(s, stack).GetReruns(), model.NameOf(migration)) {
		return at, false
	}
	var newest uint64
	for service := range s.ServicesOfStack(stack) {
		if workload.RunsToCompletion(service.GetSpec()) || !mayDependOn(s, service, migration) {
			continue
		}
		release, isRestored := restoredRelease(s, service)
		if !isRestored {
			release = changedIn(s, service)
		}
		newest = max(newest, release)
	}
	if newest >= changedIn(s, migration) {
		return at, false
	}
	for _, r := range history.Of(s, migration.GetId()) {
		if r.StackNumber() <= newest {
			return r.At.AsTime(), true
		}
	}
	return at, true
}
