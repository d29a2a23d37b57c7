package deployments

import (
	"cmp"
	"io"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file records the deployments that may have changed the data of services with the label skep.backup.before-deploy,
// and their backups. These changes form a series until a deployment succeeds, or the data is restored. A rollback ends no
// series, and continues that of the releases that it undoes.

const (
	// The newest keptBackups backups, and the first of each series that has failed, stay for backupAge.
	keptBackups = 3
	backupAge   = 7 * 24 * time.Hour
	// maxDataChanges bounds the records of a stack.
	maxDataChanges = 20
)

func changeOf(h *skepv1.DeploymentHistory, deploymentID string) *skepv1.DataChange {
	for _, c := range h.GetDataChanges() {
		if c.GetDeploymentId() == deploymentID {
			return c
		}
	}
	return nil
}

// AddDataChange records the backups of a running deployment, also in its summaries. c has these, and the names.
func AddDataChange(tx *store.Tx, random io.Reader, run *skepv1.Deployment, c *skepv1.DataChange) error {
	s, stack, skips := tx.Snapshot(), run.GetStack(), run.GetOptions().GetSkipBackup()
	c = proto.CloneOf(c)
	c.DeploymentId, c.At = run.GetId(), timestamppb.New(tx.Now())
	h := cmp.Or(Histories().Get(s, stack), new(skepv1.DeploymentHistory))
	for _, d := range h.GetSummaries() {
		if IsRegressed(s, d, tx.Now()) { // this is its fix, so the new backup may have its damage
			markUndone(h, Revisions(d), 0)
			if fixed := changeOf(h, d.GetDeploymentId()); fixed != nil {
				fixed.Succeeded = false
			}
		}
	}
	c.Revision = lastWorking(history.OfStack(s, stack), h)
	for _, d := range h.GetSummaries() {
		if d.GetDeploymentId() == run.GetId() {
			d.SkippedBackup = skips
			if !skips {
				d.Backups = c.GetBackups()
			}
			fit(d)
		}
	}
	h.DataChanges = append(h.DataChanges, c)
	dropUnkept(h, tx.Now())
	if len(h.GetDataChanges()) > maxDataChanges {
		at := max(0, slices.IndexFunc(h.GetDataChanges(), func(c *skepv1.DataChange) bool { return !hasSnapshots(c) }))
		if at == maxDataChanges { // the new one was skipped
			at = 0
		}
		h.DataChanges = slices.Delete(h.DataChanges, at, at+1)
	}
	return Histories().Put(tx, random, stack, h)
}

// lastWorking returns the newest revision that has succeeded, or zero. After a failed migration only a rollback counts,
// and not a change such as stopping the writers.
func lastWorking(revisions []history.StackRevision, h *skepv1.DeploymentHistory) uint64 {
	var last *skepv1.DataChange
	for _, c := range h.GetDataChanges() {
		if c.GetBegun() {
			last = c
		}
	}
	for _, r := range revisions {
		mayWork := last == nil || isAccepted(last) || r.IsRollback || r.Number <= last.GetRevision()
		if !r.Incomplete && mayWork {
			return r.Number
		}
	}
	return 0
}

func hasSnapshots(c *skepv1.DataChange) bool {
	return slices.ContainsFunc(c.GetBackups(), func(b *skepv1.DeploymentBackup) bool { return b.GetSnapshot() != "" })
}

func isRestored(c *skepv1.DataChange) bool {
	return !slices.ContainsFunc(c.GetBackups(), func(b *skepv1.DeploymentBackup) bool { return b.GetRestoredBy() == "" })
}

func isAccepted(c *skepv1.DataChange) bool { return c.GetAcceptedRevision() != 0 && !c.GetUndone() }

// dropUnkept removes the snapshots that retention may delete. Their changes stay, because later backups contain them.
func dropUnkept(h *skepv1.DeploymentHistory, now time.Time) {
	newer := len(slices.DeleteFunc(slices.Clone(h.GetDataChanges()), func(c *skepv1.DataChange) bool { return !hasSnapshots(c) }))
	isFirst, hasFailed := true, false
	for _, c := range h.GetDataChanges() {
		precedesFailure := c.GetBegun() && (!c.GetSucceeded() && !hasFailed || isFirst && c.GetUndone())
		if c.GetBegun() {
			endsSeries := isAccepted(c) || isRestored(c)
			isFirst = endsSeries || isFirst && !hasSnapshots(c)
			hasFailed = !endsSeries && (hasFailed || !c.GetSucceeded() && hasSnapshots(c))
		}
		if !hasSnapshots(c) {
			continue
		}
		newer--
		if newer >= keptBackups && !precedesFailure || now.Sub(c.GetAt().AsTime()) > backupAge {
			for _, b := range c.GetBackups() {
				b.Snapshot = ""
			}
		}
	}
}

// KeptSnapshots returns the backups of a stack that retention must not delete.
func KeptSnapshots(s *store.Snapshot, stack string, now time.Time) (ids []string) {
	h := Histories().Get(s, stack)
	dropUnkept(h, now)
	for _, c := range h.GetDataChanges() {
		for _, b := range c.GetBackups() {
			if b.GetSnapshot() != "" {
				ids = append(ids, b.GetSnapshot())
			}
		}
	}
	return ids
}

// OpenChanges returns the series that has not ended, oldest first, as a rollback would leave it. undone and restored are
// as in Rollback, and may be zero. The changes have only the backups of slots that were not restored since.
func OpenChanges(s *store.Snapshot, stack string, undone []uint64, restored uint64, now time.Time) []*skepv1.DataChange {
	h := Histories().Get(s, stack)
	dropUnkept(h, now)
	markUndone(h, undone, restored)
	list := openSeries(h)
	for _, c := range list {
		c.Backups = slices.DeleteFunc(c.Backups, func(b *skepv1.DeploymentBackup) bool { return b.GetRestoredBy() != "" })
	}
	return list
}

// LastRestored returns the last change of a stack that has begun, if a restore has undone it, and otherwise nil.
func LastRestored(s *store.Snapshot, stack string) *skepv1.DataChange {
	for _, c := range slices.Backward(Histories().Get(s, stack).GetDataChanges()) {
		if c.GetBegun() {
			if isRestored(c) && len(c.GetBackups()) > 0 {
				return c
			}
			break
		}
	}
	return nil
}

func openSeries(h *skepv1.DeploymentHistory) (list []*skepv1.DataChange) {
	for _, c := range h.GetDataChanges() {
		switch {
		case !c.GetBegun(), isRestored(c):
		case isAccepted(c):
			list = nil
		default:
			list = append(list, c)
		}
	}
	return list
}

func markUndone(h *skepv1.DeploymentHistory, undone []uint64, restored uint64) {
	for _, c := range h.GetDataChanges() {
		if n := c.GetAcceptedRevision(); n != 0 {
			c.Undone = n != restored && (c.GetUndone() || slices.Contains(undone, n))
		}
	}
}

// noteUndone records a rollback.
func (r Rollback) noteUndone(tx *store.Tx, random io.Reader) error {
	return EditHistory(tx, random, r.Run.GetStack(), func(h *skepv1.DeploymentHistory) { markUndone(h, r.Undone, r.Restored) })
}

// noteBegun records the services that a write of a deployment, which may be nil, has changed.
func noteBegun(tx *store.Tx, random io.Reader, run *skepv1.Deployment) error {
	var written []string
	for _, e := range tx.Events() {
		old, _ := e.Old.(*api.Service)
		updated, _ := e.New.(*api.Service)
		if updated != nil && (old == nil || old.GetSpecVersion().GetIndex() != updated.GetSpecVersion().GetIndex()) {
			written = append(written, model.NameOf(updated))
		}
	}
	if run == nil || len(written) == 0 {
		return nil
	}
	isWritten := func(name string) bool { return slices.Contains(written, name) }
	return EditHistory(tx, random, run.GetStack(), func(h *skepv1.DeploymentHistory) {
		if c := changeOf(h, run.GetId()); slices.ContainsFunc(slices.Concat(c.GetMigrations(), c.GetUpgraded()), isWritten) {
			c.Begun = true
		}
	})
}

// AcceptData ends the series of a stack if a deployment has succeeded that is no rollback, and omits no migration.
func AcceptData(tx *store.Tx, random io.Reader, d *skepv1.DeploymentSummary, run *skepv1.Deployment) error {
	if d.GetState() != Deployed || d.GetRollback() != nil {
		return nil
	}
	return EditHistory(tx, random, d.GetStack(), func(h *skepv1.DeploymentHistory) {
		series := slices.DeleteFunc(slices.Clone(h.GetDataChanges()), func(c *skepv1.DataChange) bool {
			isOfLater := c.GetDeploymentId() != run.GetId() && c.GetAt().AsTime().After(run.GetStarted().AsTime())
			return !c.GetBegun() || isOfLater
		})
		revisions := history.OfStack(tx.Snapshot(), d.GetStack())
		if len(series) == 0 || len(revisions) == 0 || isAccepted(series[len(series)-1]) {
			return
		}
		last := series[len(series)-1]
		if !slices.ContainsFunc(last.GetMigrations(), func(name string) bool { return slices.Contains(run.GetOptions().GetKeep(), name) }) {
			last.AcceptedRevision, last.Undone = cmp.Or(d.GetRevision(), revisions[0].Number), false
			last.Succeeded = last.GetDeploymentId() == run.GetId()
		}
	})
}

// NoteRestore records that a transfer has replaced the data of its slots with a backup, or has reverted that.
func NoteRestore(tx *store.Tx, random io.Reader, t *skepv1.VolumeTransfer) error {
	for _, slot := range t.GetSlots() {
		service, _ := tx.Snapshot().Named(model.Services, slot.GetService()).(*api.Service)
		stack := stackname.FromLabel(service.GetSpec().GetAnnotations())
		if err := EditHistory(tx, random, stack, func(h *skepv1.DeploymentHistory) { markRestored(h, t, slot) }); err != nil {
			return err
		}
	}
	return nil
}

// markRestored marks the changes that the restored backup does not have. A user who chooses a later backup of a series has
// judged its earlier changes harmless.
func markRestored(h *skepv1.DeploymentHistory, t *skepv1.VolumeTransfer, slot *skepv1.Slot) {
	isChosen := func(c *skepv1.DataChange) bool {
		return slices.ContainsFunc(c.GetBackups(), func(b *skepv1.DeploymentBackup) bool {
			return b.GetSnapshot() != "" && b.GetSnapshot() == t.GetBackup().GetSnapshot()
		})
	}
	list := h.GetDataChanges()
	from := slices.IndexFunc(list, isChosen)
	for from > 0 && !isAccepted(list[from-1]) {
		from--
	}
	for i, c := range list {
		isGone := from >= 0 && i >= from || t.GetBackup() != nil && c.GetAt().AsTime().After(t.GetBackup().GetTime().AsTime())
		for _, b := range c.GetBackups() {
			switch {
			case !strings.EqualFold(b.GetService(), slot.GetService()) || b.GetSlot() != slot.GetSlot():
			case b.GetRestoredBy() == t.GetReverts() && t.GetReverts() != "":
				b.RestoredBy = ""
			case b.GetRestoredBy() == "" && isGone && c.GetBegun():
				b.RestoredBy = t.GetId()
			}
		}
	}
}
