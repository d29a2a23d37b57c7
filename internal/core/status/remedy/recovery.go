package remedy

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/storage/standby"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
)

// This file has the remedies for data that is out of reach.

const keepAllData = "keep all data"

// BringBack lets the node of some data run its tasks again.
func (a Advisor) BringBack(nodeID string) *skepv1.Remedy {
	return a.first(keepAllData, "", a.readying(nodeID))
}

// Activate ends the drain or the pause of a node.
func (a Advisor) Activate(nodeID string) *skepv1.Remedy {
	return a.first("run it there again", "", a.readying(nodeID))
}

// Allow lets a slot run on a node.
func (a Advisor) Allow(slot volumes.Slot, nodeID string) *skepv1.Remedy {
	return a.first("run it there", "", steps{a.onNode(skepv1.RemedyStep_ALLOW_NODE, slot, nodeID)})
}

// Rejoin brings back a host that is not in the swarm.
func (a Advisor) Rejoin(goal, host string) *skepv1.Remedy {
	return a.first(goal, "", steps{{Action: skepv1.RemedyStep_REJOIN_NODE, Node: host}})
}

// Reattach gives a node the volumes of a slot back.
func (a Advisor) Reattach(slot volumes.Slot, nodeID string) *skepv1.Remedy {
	return a.first(keepAllData, "", steps{a.onNode(skepv1.RemedyStep_REATTACH_DISK, slot, nodeID)})
}

// dated is a remedy, or nil, with the time of the data that it brings back.
type dated struct {
	remedy *skepv1.Remedy
	at     time.Time
}

// Recoveries returns the ways to replace the lost data of a slot with another copy, the newest first.
func (a Advisor) Recoveries(record *skepv1.SlotVolumes) []*skepv1.Remedy {
	return newestFirst(a.recoveries(record))
}

func (a Advisor) recoveries(record *skepv1.SlotVolumes) []dated {
	failover, copiedAt := a.failover(record)
	all := []dated{{failover, copiedAt}, a.revert(record)}
	if restore := a.restore(record); failover == nil || restore.at.After(copiedAt) { // the command refuses an older backup
		all = append(all, restore)
	}
	for _, b := range standby.Kept(a.s) {
		if slices.ContainsFunc(standby.KeptInScope(a.s, b), func(name string) bool { return volumes.Has(record.GetCurrent(), name) }) {
			all = append(all, dated{a.Recover(b), b.GetSeal().GetTime().AsTime()})
		}
	}
	return all
}

func newestFirst(all []dated) (list []*skepv1.Remedy) {
	slices.SortStableFunc(all, func(x, y dated) int { return y.at.Compare(x.at) })
	for _, d := range all {
		list = append(list, d.remedy)
	}
	return list
}

// WithoutNode returns the ways to start a slot without the node of its data: with another copy or a dump, the newest
// first, or else empty. owner is the slot whose backups would have that data.
func (a Advisor) WithoutNode(slot volumes.Slot, owner *skepv1.SlotVolumes) []*skepv1.Remedy {
	switch files, dump := backups.LastKnown(a.s, owner); {
	case dump != nil:
		return newestFirst(append(a.recoveries(owner), a.load(slot, dump)))
	case files != nil:
		return append(a.Recoveries(owner), a.Release(slot, ""))
	}
	return append(a.Recoveries(owner), a.Release(slot, a.noBackupKnown(owner)))
}

// AfterLoss returns the ways to get the data of a slot back, the newest first, when its node is up and has lost it.
func (a Advisor) AfterLoss(record *skepv1.SlotVolumes) []*skepv1.Remedy {
	all := a.recoveries(record)
	if _, known := backups.LastKnown(a.s, record); known != nil {
		at, dump := known.GetGood().GetStartedAt().AsTime(), onSlot(skepv1.RemedyStep_DUMP, known.GetSlot())
		all = append(all, dated{a.assign("use the last dump", loadEffect(at), record, record.GetCurrent().GetNodeId(), dump), at})
	}
	return newestFirst(all)
}

func loadEffect(at time.Time) string {
	return "Then load the file with the database's own tool. It is from " + at.Format(time.RFC3339)
}

// load lets a slot start empty, so that the user can load the dump of a status.
func (a Advisor) load(slot volumes.Slot, known *skepv1.BackupStatus) dated {
	at := known.GetGood().GetStartedAt().AsTime()
	dump := []steps{{onSlot(skepv1.RemedyStep_DUMP, known.GetSlot())}}
	release := orIgnoringStandby(onSlot(skepv1.RemedyStep_RELEASE, slot))
	goal := "use the last dump" + a.ofFormerService(known, slot)
	return dated{a.first(goal, loadEffect(at), product(a.unblocking(slot), dump, release)...), at}
}

// noBackupKnown says that the state has no backup of a slot. The target may still have one that is newer than a restored
// state, or that another swarm has made.
func (a Advisor) noBackupKnown(record *skepv1.SlotVolumes) string {
	const text = "No backup of the data is known"
	if _, err := backups.TargetOf(a.s, volumes.Service(a.s, record), backups.Status(a.s, record)); err != nil {
		return text
	}
	return fmt.Sprintf("%s; on a new or restored swarm, first look for one to restore with `skep volume backups %s`",
		text, volumes.SlotName(record))
}

func (a Advisor) ofFormerService(status *skepv1.BackupStatus, slot volumes.Slot) string {
	source := status.GetSlot()
	if strings.EqualFold(source.GetService(), slot.GetService()) || volumes.Service(a.s, source) != nil {
		return ""
	}
	return " of the former service " + source.GetService()
}

// orAllowing returns nothing, and the precondition that a slot can run on a node, or on some node for "".
func (a Advisor) orAllowing(slot volumes.Slot, nodeID string) []steps {
	if nodeID == "" {
		return []steps{nil, {onSlot(skepv1.RemedyStep_ALLOW_NODE, slot)}}
	}
	return []steps{nil, {a.onNode(skepv1.RemedyStep_ALLOW_NODE, slot, nodeID)}}
}

// failover returns the failover of a slot, or nil, and the time of its standby.
func (a Advisor) failover(slot volumes.Slot) (*skepv1.Remedy, time.Time) {
	record := transfers.Record(a.s, slot)
	b := standby.StandingIn(a.s, record)
	if b == nil {
		return nil, time.Time{}
	}
	from, at := record.GetCurrent().GetNodeId(), b.GetSeal().GetTime().AsTime()
	confirmed := onSlot(skepv1.RemedyStep_FAILOVER, slot)
	confirmed.NodeIsOff = true
	powerOff := &step{Action: skepv1.RemedyStep_POWER_OFF_NODE, NodeId: from, Node: record.GetCurrent().GetHostname()}
	orRollback := []steps{nil, {onSlot(skepv1.RemedyStep_ROLLBACK, slot)}} // of a volume that is newer than the standby
	sequences := product(orRollback, a.orAllowing(slot, b.GetNodeId()), a.unblocking(slot), []steps{a.readying(b.GetNodeId())},
		[]steps{{onSlot(skepv1.RemedyStep_FAILOVER, slot)}, {powerOff, confirmed}})
	for i, sequence := range sequences {
		sequences[i] = withOnePowerOff(sequence)
	}
	effect := "The copy is from " + at.Format(time.RFC3339)
	if n := a.s.Node(from); n != nil && a.DownSince != nil && !a.DownSince(n).Before(at) {
		effect += fmt.Sprintf(", at most %s before the outage", a.DownSince(n).Sub(at).Truncate(time.Second)+time.Second)
	}
	effect += ", and lacks the later writes to volume " + volumes.Names(record.GetCurrent())
	isDamage := func(l nodespec.Lack) bool { return l.Name == standby.DamageCheck }
	if slices.ContainsFunc(nodespec.Lacks(a.s.Node(b.GetNodeId()).GetDescription()), isDamage) {
		effect += ". That node has a damaged standby: if it is this one, the command names the files, and needs --accept-damage"
	}
	return a.first("use the standby copy on node "+b.GetNode(), effect, sequences...), at
}

// withOnePowerOff removes a second step that powers the node off.
func withOnePowerOff(sequence steps) (list steps) {
	isPowerOff := func(st *step) bool { return st.GetAction() == skepv1.RemedyStep_POWER_OFF_NODE }
	for _, st := range sequence {
		if !isPowerOff(st) || !slices.ContainsFunc(list, isPowerOff) {
			list = append(list, st)
		}
	}
	return list
}

// restore restores the last backup of a slot's files.
func (a Advisor) restore(record *skepv1.SlotVolumes) dated {
	known, _ := backups.LastKnown(a.s, record)
	if known == nil {
		return dated{}
	}
	at, source := known.GetGood().GetStartedAt().AsTime(), known.GetSlot()
	if known.GetAll() { // it may be named after another slot of its group
		source = volumes.SlotOf(record)
	}
	sequences := product(a.orAllowing(record, ""), a.unblocking(source), []steps{{onSlot(skepv1.RemedyStep_RESTORE, source)}})
	return dated{a.first("restore the last backup"+a.ofFormerService(known, record), "It is from "+at.Format(time.RFC3339), sequences...), at}
}

// revert returns to the old copy of a slot's last move or restore.
func (a Advisor) revert(record *skepv1.SlotVolumes) dated {
	t := transfers.Revertible(a.s, record)
	if t == nil {
		return dated{}
	}
	at, to := t.GetEndedAt().AsTime(), t.GetFromNodeId()
	sequences := product(a.orAllowing(record, to), a.unblocking(record), []steps{a.readying(to)},
		[]steps{{onSlot(skepv1.RemedyStep_REVERT, record)}})
	goal := fmt.Sprintf("go back to the copy that node %s used until %s", t.GetFrom(), at.Format(time.RFC3339))
	return dated{a.first(goal, "", sequences...), at}
}

// Recover replaces volumes with a kept standby.
func (a Advisor) Recover(b *skepv1.Standby) *skepv1.Remedy {
	if !feature.Supported(a.s.Node(b.GetNodeId()).GetDescription()) {
		return nil
	}
	restore := steps{{Action: skepv1.RemedyStep_RECOVER, Volume: standby.KeptName(a.s, b)}}
	sequences := product(a.orAllowing(b.GetSlot(), b.GetNodeId()), a.unblocking(b.GetSlot()), []steps{a.readying(b.GetNodeId())},
		[]steps{restore})
	goal := fmt.Sprintf("use the standby copy on node %s from %s", b.GetNode(), b.GetSeal().GetTime().AsTime().Format(time.RFC3339))
	return a.first(goal, "That replaces the data in use", sequences...)
}

// RemoveStandby deletes a kept standby.
func (a Advisor) RemoveStandby(b *skepv1.Standby) *skepv1.Remedy {
	return a.first("delete it", "", steps{{Action: skepv1.RemedyStep_REMOVE_STANDBY, Volume: standby.KeptName(a.s, b)}})
}
