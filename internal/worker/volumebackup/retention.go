package volumebackup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	units "github.com/docker/go-units"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/platform/restic"
)

// claim adds the tags that place the new backup among others: its swarm, its rank, and the primary slot.
//
// Versions before 0.19.0 did not name the swarm. Such snapshots belong to the swarm whose last recorded backup is one
// of them.
func (b *backup) claim(earlier []restic.Snapshot) {
	swarm := b.order.GetSwarm()
	b.heir = swarm == ""
	var last int64
	for _, s := range earlier {
		by := value(s, swarmTag)
		b.heir = b.heir || by == "" && s.ID == b.order.GetLast() || by == swarm && slices.Contains(s.Tags, heirTag)
		if slices.Contains(s.Tags, completeTag) {
			last = max(last, rank(s))
		}
	}
	b.tags = append(b.tags, afterTag+"="+strconv.FormatInt(last, 10))
	if primary := b.order.GetPrimarySlot(); primary != 0 {
		b.tags = append(b.tags, primaryTag+"="+strconv.FormatUint(primary, 10))
	}
	if swarm == "" { // the leader has an earlier version
		return
	}
	if b.tags = append(b.tags, swarmTag+"="+swarm); b.heir {
		b.tags = append(b.tags, heirTag)
	}
}

// owns reports whether this swarm has made a snapshot. It deletes no others.
func (b *backup) owns(s restic.Snapshot) bool {
	if by := value(s, swarmTag); by != "" {
		return by == b.order.GetSwarm()
	}
	return b.heir
}

func (b *backup) abandoned(s restic.Snapshot) bool {
	return slices.Contains(s.Tags, incompleteTag) && b.owns(s)
}

// dropIncomplete deletes what failed attempts have left, which would otherwise fill the target, and returns the other
// snapshots. The newest stays as the parent of the first pass.
func (b *backup) dropIncomplete(ctx context.Context, all []restic.Snapshot) (kept []restic.Snapshot) {
	var ids []string
	for i, s := range all {
		if b.abandoned(s) && i < len(all)-1 {
			ids = append(ids, s.ID)
		} else {
			kept = append(kept, s)
		}
	}
	if b.repo.Delete(ctx, ids) != nil { // prune tries again, and reports the error
		return all
	}
	return kept
}

// prune finds the new backup, and deletes the incomplete snapshots and the expired backups.
func (b *backup) prune(ctx context.Context, earlier []restic.Snapshot) (*skepv1.VolumeReply, error) {
	all, err := b.repo.Snapshots(ctx)
	if err != nil {
		return nil, err
	}
	list := backupsOf(all)
	i := slices.IndexFunc(list, func(made *skepv1.VolumeBackup) bool {
		return made.GetSwarm() == b.order.GetSwarm() &&
			!slices.ContainsFunc(earlier, func(s restic.Snapshot) bool { return s.ID == made.GetSnapshot() })
	})
	if i < 0 {
		return nil, errors.New("the repository does not list the new backup")
	}
	reply := &skepv1.VolumeReply{Backups: list[i : i+1]}
	later := slices.IndexFunc(all, func(s restic.Snapshot) bool {
		return b.owns(s) && slices.Contains(s.Tags, completeTag) && s.Time.After(list[i].GetTime().AsTime())
	})
	var expired []string
	switch larger := backups.Larger(list[:i+1]); {
	case later >= 0:
		reply.Warning = fmt.Sprintf("backup %.8s is dated later than the newest, so no backup is deleted: check the clocks of the nodes",
			all[later].ID)
	case larger != nil:
		reply.Warning = fmt.Sprintf("it has %s, less than a tenth of the %s of backup %.8s, so no backup is deleted: "+
			"if data was lost, restore it; otherwise run `skep volume backup %s --accept-size`", units.HumanSize(float64(b.size)),
			units.HumanSize(float64(larger.GetBytes())), larger.GetSnapshot(), cmp.Or(b.order.GetName(), volumes.SlotName(b.order.GetSlot())))
	default:
		expired, err = b.expired(ctx, all)
		expired = slices.DeleteFunc(expired, func(id string) bool {
			return id == b.order.GetTested() || id == accepted(list) || slices.Contains(b.order.GetKept(), id)
		})
	}
	for _, s := range all {
		if b.abandoned(s) {
			expired = append(expired, s.ID)
		}
	}
	if err = cmp.Or(err, b.repo.Delete(ctx, expired)); err != nil {
		reply.Warning = "expired backups were not deleted: " + err.Error()
	}
	return reply, nil
}

// expired returns the IDs of this swarm's backups that have expired. Those of another swarm must not take their places.
func (b *backup) expired(ctx context.Context, all []restic.Snapshot) ([]string, error) {
	others := slices.DeleteFunc(slices.Clone(all), b.owns)
	tags := completeTag
	if len(others) > 0 && b.order.GetSwarm() != "" {
		tags += "," + swarmTag + "=" + b.order.GetSwarm()
	}
	ids, err := b.repo.Expired(ctx, tags, b.config.Keep)
	return slices.DeleteFunc(ids, func(id string) bool {
		return !slices.ContainsFunc(all, func(s restic.Snapshot) bool { return s.ID == id && b.owns(s) })
	}), err
}

// accepted returns the ID of the backup whose accepted size hides a larger one from backups.Larger, or "".
func accepted(list []*skepv1.VolumeBackup) string {
	for i, b := range slices.Backward(list) {
		if b.GetSizeAccepted() && backups.Larger(append(slices.Clone(list[:i]), list[len(list)-1])) != nil {
			return b.GetSnapshot()
		}
	}
	return ""
}
