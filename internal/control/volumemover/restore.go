package volumemover

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/grants"
	"github.com/skep-dev/skep/internal/core/backup/restores"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/holds"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file checks a restore from backups with its nodes, before it begins.

// Restore starts the restore of an order, or with dryRun only checks it. If a transfer with the order's tag is in progress
// or done, it returns that one instead.
func (m *Mover) Restore(ctx context.Context, o restores.Order, dryRun bool) (*skepv1.VolumeTransfer, error) {
	s, err := m.Read(ctx)
	if err != nil {
		return nil, err
	}
	if t := transfers.Tagged(s, o.Tag); t != nil && t.GetStep() != skepv1.VolumeTransfer_FAILED {
		return m.forUsers(t), nil
	}
	t, err := o.Transfer(s)
	if err != nil {
		return nil, err
	}
	return m.Start(ctx, s, t, o.Node, dryRun)
}

// fromBackups reports whether a transfer gets its data from backups.
func fromBackups(t *skepv1.VolumeTransfer) bool {
	return t.GetKind() == skepv1.VolumeTransfer_RESTORE && !transfers.UsesStandby(t)
}

// checkRestore completes a restore with what its target node finds, and returns why it cannot work there.
func (m *Mover) checkRestore(ctx context.Context, s *store.Snapshot, t *skepv1.VolumeTransfer, dryRun bool) error {
	holds := holds.List(s)
	isOnSource := transfers.HasSource(t) && t.GetFromNodeId() == t.GetToNodeId()
	// A partial copy must not be kept for a revert.
	t.InPlace = isOnSource && slices.ContainsFunc(transfers.Names(t), func(name string) bool { return holds.Partial(t.GetToNodeId(), name) })
	for _, dir := range transfers.Paths(t) {
		if own := grants.DaemonPath(s.Node(t.GetToNodeId()).GetDescription(), dir); own != "" {
			return model.Errorf(model.Denied, "%s overlaps %s, which the daemon of node %s uses: restore it into a volume with --as",
				dir, own, t.GetTo())
		}
	}
	target, err := m.describeNodes(ctx, t, true)
	if err == nil {
		err = m.checkDirectories(ctx, t, true)
	}
	if err == nil {
		err = m.measureBackups(ctx, t)
	}
	if err != nil {
		return err
	}
	freed := uint64(0)
	err = checkRestoreRoom(t, target, freed)
	if err != nil && prunes(s) {
		target, freed, err = m.prune(ctx, t, target, dryRun)
		if err != nil {
			return err
		}
		err = checkRestoreRoom(t, target, freed)
	}
	if err != nil && t.GetReplace() && isOnSource && len(t.GetVolumes()) > 0 {
		t.InPlace = true
		err = checkRestoreRoom(t, target, freed)
	}
	return err
}

// checkDirectories records the state of a transfer's directories, and returns why they cannot be written. With first, it
// accepts those that dropSkipped then leaves out.
func (m *Mover) checkDirectories(ctx context.Context, t *skepv1.VolumeTransfer, first bool) error {
	if len(t.GetDirectories()) == 0 {
		return nil
	}
	s := m.cfg.State.View()
	reply, err := m.call(ctx, t.GetToNodeId(), &skepv1.VolumeCall{
		Action: skepv1.VolumeCall_DESCRIBE_DIRECTORIES, Transfer: t, Names: restores.TargetDirs(s),
	})
	if err != nil {
		return err
	}
	if len(reply.GetDirectories()) != len(t.GetDirectories()) {
		return model.Errorf(model.Internal, "node %s has not described all directories", t.GetTo())
	}
	holds := holds.List(s)
	for i, d := range t.GetDirectories() {
		d.State = reply.GetDirectories()[i]
		// Without the working directory, another disk may have been mounted there since the failure.
		d.State.Begun = d.GetState().GetBegun() && holds.Partial(t.GetToNodeId(), d.GetPath())
		switch containers := d.GetState().GetContainers(); {
		case first && isSkipped(t, d):
		case isInTheWay(t, d):
			return model.Errorf(model.Exists, "%w: add --replace to delete its files and restore it, "+
				"or get a copy with `skep volume restore %s --as VOLUME`", transfers.NotEmptyError{Path: d.GetPath(), Node: t.GetTo()}, d.GetPath())
		case len(containers) > 0:
			return model.Errorf(model.Precondition, "the standalone container %s on node %s also mounts %s: stop it first",
				strings.Join(containers, ", "), t.GetTo(), d.GetPath())
		}
	}
	return nil
}

func isInTheWay(t *skepv1.VolumeTransfer, d *skepv1.RestoredDirectory) bool {
	return d.GetState().GetOccupied() && !d.GetState().GetBegun() && !t.GetReplace()
}

func isSkipped(t *skepv1.VolumeTransfer, d *skepv1.RestoredDirectory) bool {
	return d.GetIfEmpty() && isInTheWay(t, d)
}

// dropSkipped removes the directories that a restore leaves as they are, and returns a warning for each.
func dropSkipped(t *skepv1.VolumeTransfer) (warnings []string) {
	t.Directories = slices.DeleteFunc(t.Directories, func(d *skepv1.RestoredDirectory) bool {
		if isSkipped(t, d) {
			t.Bytes -= min(t.GetBytes(), d.GetBytes())
			warnings = append(warnings, fmt.Sprintf("%s on node %s is not empty, and is left as it is; --replace restores it too",
				d.GetPath(), t.GetTo()))
		}
		return isSkipped(t, d)
	})
	return warnings
}

// measureBackups sets the sizes of a restore, unless the caller has set that of a backup which it uses whole.
func (m *Mover) measureBackups(ctx context.Context, t *skepv1.VolumeTransfer) error {
	parts := transfers.ByBackup(t)
	isWhole := t.GetBytes() > 0 && len(parts) == 1 && len(t.GetDirectories()) == 0 && t.GetPath() == "" && !t.GetBackup().GetAll()
	if isWhole {
		return nil
	}
	total, isLowerBound := uint64(0), false
	for _, part := range parts {
		reply, err := m.callWithBackup(ctx, skepv1.VolumeCall_MEASURE_BACKUP, part)
		if err != nil {
			return err
		}
		isLowerBound = isLowerBound || reply.GetWarning() != ""
		for _, d := range part.GetDirectories() {
			d.Bytes = reply.GetSizes()[d.GetPath()]
		}
		for _, size := range reply.GetSizes() {
			total += size
		}
	}
	if isLowerBound && len(t.GetDirectories()) == 0 && t.GetPath() == "" {
		total = max(total, t.GetBytes())
	}
	t.Bytes = total
	return nil
}

// callWithBackup sends a part from transfers.ByBackup to its target node.
func (m *Mover) callWithBackup(
	ctx context.Context, action skepv1.VolumeCall_Action, part *skepv1.VolumeTransfer,
) (*skepv1.VolumeReply, error) {
	s := m.cfg.State.View()
	repo, err := m.cfg.Repository(s, part.GetBackup())
	if err != nil {
		return nil, err
	}
	return m.call(ctx, part.GetToNodeId(), &skepv1.VolumeCall{Action: action, Transfer: part, Repository: repo, Names: restores.TargetDirs(s)})
}
