package volumebackup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
)

func (b *backup) owner() backups.Owner {
	return backups.Owner{Name: b.order.GetSwarm(), Ancestors: b.order.GetAncestors()}
}

// claim adds the tags that place the new backup among others: its swarm, its rank, and the primary slot.
//
// Versions before 0.19.0 did not name the swarm. Such snapshots belong to the swarm whose last recorded backup is one
// of them.
func (b *backup) claim(earlier []backups.Snapshot) {
	var last int64
	for _, s := range earlier {
		by := s.Value(backups.SwarmTag)
		isRecorded := by == "" && s.ID == b.order.GetLast()
		b.heir = b.heir || isRecorded || b.owner().Owns(by, s.Time) && slices.Contains(s.Tags, backups.HeirTag)
		if slices.Contains(s.Tags, backups.CompleteTag) {
			last = max(last, s.Rank())
		}
	}
	b.tags = append(b.tags, backups.AfterTag+"="+strconv.FormatInt(last, 10), backups.SwarmTag+"="+b.order.GetSwarm())
	if primary := b.order.GetPrimarySlot(); primary != 0 {
		b.tags = append(b.tags, backups.PrimaryTag+"="+strconv.FormatUint(primary, 10))
	}
	if b.heir {
		b.tags = append(b.tags, backups.HeirTag)
	}
}

// owns reports whether a snapshot is part of this swarm's history. It deletes no others.
func (b *backup) owns(s backups.Snapshot) bool {
	if by := s.Value(backups.SwarmTag); by != "" {
		return b.owner().Owns(by, s.Time)
	}
	return b.heir
}

func (b *backup) abandoned(s backups.Snapshot) bool {
	return slices.Contains(s.Tags, backups.IncompleteTag) && b.owns(s)
}

// remove deletes snapshots. Their data stays while a restore test may be reading it.
func (b *backup) remove(ctx context.Context, ids []string) error {
	if b.order.GetBeingRead() {
		return b.repo.Forget(ctx, ids)
	}
	return b.repo.Delete(ctx, ids)
}

// dropIncomplete deletes what failed attempts have left, which would otherwise fill the target, and returns the other
// snapshots. The newest stays as the parent of the first pass.
func (b *backup) dropIncomplete(ctx context.Context, all []backups.Snapshot) (kept []backups.Snapshot) {
	var ids []string
	for i, s := range all {
		if b.abandoned(s) && i < len(all)-1 {
			ids = append(ids, s.ID)
		} else {
			kept = append(kept, s)
		}
	}
	if b.remove(ctx, ids) != nil { // prune tries again, and reports the error
		return all
	}
	return kept
}

// sizeTags returns the tags with the sizes of the places, which guard against their shrinking. One that is missing has
// shrunk to nothing.
func (b *backup) sizeTags(ctx context.Context) (tags []string, _ error) {
	if b.config.Mode == backups.Dump {
		return nil, nil
	}
	reports, err := b.Measure(ctx, b.order)
	for _, r := range reports {
		switch {
		case r.GetOmission() == skepv1.PlaceReport_NO_DATA:
		case slices.Contains(b.order.GetUnguarded(), r.GetName()):
			tags = append(tags, backups.SizeTag(r.GetName(), 0))
		default:
			tags = append(tags, backups.SizeTag(r.GetName(), r.GetBytes()))
		}
	}
	return tags, cmp.Or(err, context.Cause(ctx))
}

// prune finds the new backup, and deletes the incomplete snapshots and the expired backups.
func (b *backup) prune(ctx context.Context, earlier, all []backups.Snapshot) (*skepv1.VolumeReply, error) {
	list := backups.In(all)
	i := slices.IndexFunc(list, func(made *skepv1.VolumeBackup) bool {
		return made.GetSwarm() == b.order.GetSwarm() &&
			!slices.ContainsFunc(earlier, func(s backups.Snapshot) bool { return s.ID == made.GetSnapshot() })
	})
	if i < 0 {
		return nil, errors.New("the repository does not list the new backup")
	}
	reply := &skepv1.VolumeReply{Backups: list[i : i+1], SecondWriter: b.owner().SecondWriter(backups.Writes(list)...)}
	expired, warning := b.expired(all, list[:i+1])
	for _, s := range all {
		if b.abandoned(s) {
			expired = append(expired, s.ID)
		}
	}
	reply.Warning = warning
	if err := b.remove(ctx, expired); err != nil {
		reply.Warning = "expired backups were not deleted: " + err.Error()
	}
	return reply, nil
}

// expired returns the IDs of this swarm's backups that have expired, and why others stay that would. The list ends with
// the new backup.
func (b *backup) expired(all []backups.Snapshot, list []*skepv1.VolumeBackup) (ids []string, warning string) {
	own := backups.In(slices.DeleteFunc(slices.Clone(all), func(s backups.Snapshot) bool { return !b.owns(s) }))
	if later := backups.DatedLater(own); later != nil {
		return nil, fmt.Sprintf("backup %.8s is dated later than the newest, so no backup is deleted: check the clocks of the nodes",
			later.GetSnapshot())
	}
	retention := backups.Retention{Keep: b.config.Keep, Within: backups.Recent, Pinned: append(b.order.GetKept(), b.order.GetTested())}
	for _, expired := range retention.Expired(own) {
		ids = append(ids, expired.GetSnapshot())
	}
	// The backups of another swarm count, because this one may have started empty in its place.
	compared := slices.DeleteFunc(slices.Clone(list), func(other *skepv1.VolumeBackup) bool {
		isOfSwarm := backups.SwarmOf(other.GetSwarm()) == backups.SwarmOf(b.order.GetSwarm())
		return isOfSwarm && !b.owner().Owns(other.GetSwarm(), other.GetTime().AsTime())
	})
	if shrunk := backups.Shrunk(compared); len(shrunk) > 0 {
		warning = shrunk[0].Warning(cmp.Or(b.order.GetName(), volumes.SlotName(b.order.GetSlot())))
	}
	return ids, warning
}
