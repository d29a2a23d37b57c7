package volumemover

import (
	"context"

	units "github.com/docker/go-units"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file checks that the target node of a transfer has room.

// spareBytes must stay free on the target node.
const spareBytes = 256 << 20

// volumeRoom returns the free space of the disks that take new copies of some size, and how much they need. Only the total
// size of the copies is known. other is the space that something else takes, or frees, beside the volumes.
func volumeRoom(t *skepv1.VolumeTransfer, target *skepv1.VolumeReply, size, other int64) (free, need int64) {
	elsewhere := 0
	for _, v := range target.GetVolumes() {
		if v.GetOwnDisk() {
			free, elsewhere = free+int64(v.GetFreeBytes()), elsewhere+1
		}
		if t.GetInPlace() {
			free += max(0, v.GetBytes())
		}
	}
	if elsewhere > 0 && elsewhere == len(t.GetVolumes()) {
		return free, size
	}
	spare := int64(spareBytes)
	if t.GetInPlace() { // the disk may have been fuller than that before
		spare = min(spare, int64(target.GetFreeBytes()/2))
	}
	return max(0, free+int64(target.GetFreeBytes())-other-int64(t.GetGroup().GetReservedBytes())), size + spare
}

// reservedBytes returns the space that the new copies of some transfers take on the node with an ID, or on any for "".
func reservedBytes(list []*skepv1.VolumeTransfer, nodeID string) (total uint64) {
	for _, t := range list {
		size := t.GetBytes()
		for _, d := range t.GetDirectories() {
			size -= min(size, d.GetBytes())
		}
		if !t.GetInPlace() && (nodeID == "" || t.GetToNodeId() == nodeID) {
			total += size
		}
	}
	return total
}

// checkRoom fails if the disks that take the new copies are too small.
func checkRoom(t *skepv1.VolumeTransfer, target *skepv1.VolumeReply) error {
	if free, need := volumeRoom(t, target, int64(t.GetBytes()), 0); free < need {
		return noRoom(t, "", free, need, "")
	}
	return nil
}

// checkRestoreRoom is checkRoom for a restore from backups. freed counts as free beside the volumes.
func checkRestoreRoom(t *skepv1.VolumeTransfer, target *skepv1.VolumeReply, freed uint64) error {
	size, beside, growth := int64(t.GetBytes()), -int64(freed), map[string]int64{}
	for _, d := range t.GetDirectories() {
		state := d.GetState()
		size -= int64(d.GetBytes())
		if isSkipped(t, d) {
			continue
		}
		more := max(0, int64(d.GetBytes())-int64(state.GetUsedBytes()))
		growth[state.GetFileSystem()] += more
		free, need := int64(state.GetFreeBytes()), growth[state.GetFileSystem()]
		if state.GetWithVolumes() && more > 0 {
			beside, free, need = beside+more, free+int64(freed), need+min(more, spareBytes)
		}
		if free < need {
			return noRoom(t, " for "+d.GetPath()+" on "+state.GetFileSystem(), free, need, "")
		}
	}
	free, need := volumeRoom(t, target, size, beside)
	switch {
	case len(t.GetVolumes()) == 0 || free >= need:
		return nil
	case len(t.GetSlots()) == 0 && t.GetPath() == "":
		return noRoom(t, "", free, need, ", or restore only some files with --path")
	case transfers.HasSource(t) && t.GetFromNodeId() == t.GetToNodeId() && !t.GetInPlace():
		return noRoom(t, " for a second copy", free, need, ". With --replace, the current data is deleted first, and there is no revert")
	default:
		return noRoom(t, "", free, need, "")
	}
}

func noRoom(t *skepv1.VolumeTransfer, what string, free, need int64, more string) error {
	return model.Errorf(model.Exhausted, "node %s has %s free, and needs %s%s: free some space, as with `skep disk prune %[1]s`, "+
		"or choose another node%[5]s", t.GetTo(), units.HumanSize(float64(free)), units.HumanSize(float64(need)), what, more)
}

// prunes reports whether nodes are to remove unneeded images when a restore lacks room.
func prunes(s *store.Snapshot) bool {
	on, _ := imagecopies.AutoPrune(s.Whole())
	return on
}

// prune has the target node of a restore free space, and describes it again. With dryRun, it returns what that would free.
func (m *Mover) prune(
	ctx context.Context, t *skepv1.VolumeTransfer, target *skepv1.VolumeReply, dryRun bool,
) (_ *skepv1.VolumeReply, freed uint64, _ error) {
	reply, err := m.call(ctx, t.GetToNodeId(), &skepv1.VolumeCall{Action: skepv1.VolumeCall_PRUNE, DryRun: dryRun})
	if dryRun || err == nil && reply.GetFreedBytes() == 0 { // after an error, the lack of room is what the user must know
		return target, reply.GetFreedBytes(), nil
	}
	target, err = m.describeNodes(ctx, t, true)
	if err != nil {
		return nil, 0, err
	}
	return target, 0, m.checkDirectories(ctx, t, true)
}
