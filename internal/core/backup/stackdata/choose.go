package stackdata

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/backup/restores"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/printable"
	"github.com/skep-dev/skep/internal/core/storage/holds"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file decides which of the data takes part in a restore or a move.

// Choice is the data that takes part.
type Choice struct {
	// Units are the sets of items that one transfer each must have: they are on one node, and share slots or files.
	Units [][]Item
	// Notes name the data that is left as it is.
	Notes []string
}

// obstacle says why an item cannot take part. The zero value means that it can.
type obstacle struct {
	why string
	// isHarmless is set if the stack is complete without the item.
	isHarmless bool
}

// ToRestore returns the data that a restore replaces. It fails if other data would stay as it is, unless skip names that.
func (d *Data) ToRestore(s *store.Snapshot, skip []string) (Choice, error) {
	return d.choose("restored", skip, d.Items, func(it Item) obstacle {
		switch hasBackup := len(it.backups(s)) > 0; {
		case it.IsDumped && (!hasBackup || it.GetCoverage() != skepv1.Place_COVERED):
			return obstacle{why: "its backup is a dump, which `skep volume dump " + it.GetService() + "` prints"}
		case it.IsExcluded():
			return obstacle{it.GetReason(), true}
		case it.isReadOnlyDirectory() && !it.IsLost(s): // usually code or settings, and no revert could bring it back
			return obstacle{"the stack only reads it: to restore it, run `skep volume restore " + printable.Command(it.GetName()) + "`", true}
		case !hasBackup && it.GetReason() != "":
			return obstacle{why: "it has no backup: " + it.GetReason()}
		case it.GetNodeId() == "":
			return obstacle{why: "the swarm knows no node with its data"}
		case !hasBackup:
			return obstacle{why: "it has no backup yet"}
		default:
			return obstacle{}
		}
	})
}

func (it Item) isReadOnlyDirectory() bool {
	return it.GetKind() == skepv1.Place_DIRECTORY && !it.IsWritten
}

// IsLost reports whether the node of an item is down, or is not in the swarm.
func (it Item) IsLost(s *store.Snapshot) bool {
	n := s.Node(it.GetNodeId())
	return n == nil || n.GetStatus().GetState() == api.NodeStatus_DOWN
}

// ToMove is like ToRestore, for a move to the node with an ID.
func (d *Data) ToMove(nodeID string, skip []string) (Choice, error) {
	elsewhere := slices.DeleteFunc(slices.Clone(d.Items), func(it Item) bool { return it.GetNodeId() == nodeID })
	return d.choose("moved", skip, elsewhere, func(it Item) obstacle {
		switch {
		case it.GetKind() == skepv1.Place_DIRECTORY:
			return obstacle{why: "directories of a node cannot move"}
		case it.GetKind() == skepv1.Place_DRIVER_VOLUME:
			return obstacle{"its data is not on the node's disk", true}
		case it.GetNodeId() == "":
			return obstacle{"the swarm knows no node with its data", it.IsExcluded()}
		default:
			return obstacle{}
		}
	})
}

// choose divides some of the items. participle says what happens to those that take part.
func (d *Data) choose(participle string, skip []string, items []Item, check func(Item) obstacle) (c Choice, _ error) {
	for _, name := range skip {
		if !slices.ContainsFunc(d.Items, func(it Item) bool { return it.isNamed(name) }) {
			return c, model.Errorf(model.Invalid, "--skip %.200q is no volume, directory or service with data in stack %s: "+
				"`skep volume ls` lists them", name, d.Stack)
		}
	}
	var reasons, names []string
	c.Notes = slices.Clone(d.LeftOut)
	for _, it := range items {
		o := check(it)
		switch {
		case slices.ContainsFunc(skip, it.isNamed):
			o = obstacle{"--skip names it", true}
		case it.GetKind() == skepv1.Place_ANONYMOUS_VOLUME:
			o = obstacle{"each task gets a new one", true}
		case o.why == "" && it.Outsider != "":
			o.why = it.Outsider + " also mounts it"
		}
		switch title := backups.Title(it.Place) + " of service " + it.GetService(); {
		case o.why == "":
			c.add(it)
		case o.isHarmless, !it.IsWritten:
			c.Notes = append(c.Notes, fmt.Sprintf("%s is not %s, because %s", title, participle, o.why))
		default:
			reasons, names = append(reasons, fmt.Sprintf("%s cannot be %s, because %s", title, participle, o.why)), append(names, it.GetName())
		}
	}
	if len(reasons) > 0 {
		return c, Refusal(d.Stack, reasons, names)
	}
	return c, nil
}

// Refusal returns the error for the volumes and directories of a stack that cannot take part in a request.
func Refusal(stack string, reasons, names []string) error {
	var flags []string
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		flags = append(flags, "--skip "+printable.Command(name))
	}
	return model.Errorf(model.Precondition, "nothing was changed in stack %s: %s. To go on without that data, add %s",
		stack, strings.Join(reasons, "; "), strings.Join(flags, " "))
}

// isNamed reports whether a name is that of the item, or of a service that mounts it.
func (it Item) isNamed(name string) bool {
	return name != "" && it.GetName() == path.Clean(name) ||
		slices.ContainsFunc(it.Services, func(service string) bool { return strings.EqualFold(service, name) })
}

// add puts an item into a unit, and merges the units that it links.
func (c *Choice) add(it Item) {
	isLinked := func(o Item) bool {
		sharesSlot := slices.ContainsFunc(o.Slots, func(slot *skepv1.Slot) bool { return hasSlot(it.Slots, slot) })
		return o.GetNodeId() == it.GetNodeId() && (sharesSlot || holds.Overlap([]string{o.GetName()}, []string{it.GetName()}))
	}
	var merged []Item
	var rest [][]Item
	for _, unit := range c.Units {
		if slices.ContainsFunc(unit, isLinked) {
			merged = append(merged, unit...)
		} else {
			rest = append(rest, unit)
		}
	}
	merged, c.Units = append(merged, it), rest
	c.Units = append(c.Units, merged)
}

// Slots returns the slots of some items, each once.
func Slots(items []Item) (list []*skepv1.Slot) {
	for _, it := range items {
		for _, slot := range it.Slots {
			if !hasSlot(list, slot) {
				list = append(list, slot)
			}
		}
	}
	return list
}

func hasSlot(list []*skepv1.Slot, slot *skepv1.Slot) bool {
	return slices.ContainsFunc(list, func(o *skepv1.Slot) bool { return strings.EqualFold(volumes.SlotName(o), volumes.SlotName(slot)) })
}

// backups returns the status of each series whose last good backup has the item.
func (it Item) backups(s *store.Snapshot) []*skepv1.BackupStatus {
	if len(it.Slots) == 0 {
		return nil
	}
	return restores.Holding(s, it.Slots[0], []string{it.GetName()})
}

// Together returns the IDs of the backups that were last requested for the whole stack, if all chosen data has one, and
// some has no newer one. Otherwise the newest backups belong together at least as well, and it returns nil.
func (c *Choice) Together(s *store.Snapshot) (snapshots []string) {
	var first *skepv1.StackBackup
	isNewest := false
	for _, it := range slices.Concat(c.Units...) {
		list := slices.DeleteFunc(it.backups(s), func(status *skepv1.BackupStatus) bool { return status.GetStackBackup().GetSnapshot() == "" })
		if len(list) == 0 {
			return nil
		}
		status := slices.MaxFunc(list, func(a, b *skepv1.BackupStatus) int {
			return a.GetStackBackup().GetRequestedAt().AsTime().Compare(b.GetStackBackup().GetRequestedAt().AsTime())
		})
		part := status.GetStackBackup()
		if first == nil {
			first = part
		}
		if !part.GetRequestedAt().AsTime().Equal(first.GetRequestedAt().AsTime()) {
			return nil
		}
		snapshots, isNewest = append(snapshots, part.GetSnapshot()), isNewest || part.GetSnapshot() == status.GetGood().GetSnapshot()
	}
	if !isNewest {
		return nil
	}
	return snapshots
}
