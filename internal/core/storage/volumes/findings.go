package volumes

import (
	"cmp"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file finds the volumes whose data is not where a user may expect it.

// FindingKind is the type of a Finding.
type FindingKind int

// The kinds of findings.
const (
	// Split is a volume of which services use different copies.
	Split FindingKind = iota
	// KeptApart is like Split, for writers whose constraints keep them apart.
	KeptApart
	// Replicated is a volume of which the replicas of a service write to different copies, and that no other service uses.
	Replicated
	// ReplicatedAndUsed is like Replicated, for a volume that another service uses too.
	ReplicatedAndUsed
	// Unused is a copy with data that no service uses, beside one that is used.
	Unused
	// Rejoined is like Unused, for a copy that has returned with a node that had been removed.
	Rejoined
	// Unmounted is a volume that a service has stopped mounting, and that no other uses.
	Unmounted
	// Duplicate is a copy to which two services write with the same program, as after a rename without --prune.
	Duplicate
	// StartedEmpty is a volume with the data of a protected service, which has started on a new, empty one instead.
	StartedEmpty
)

// Finding is a condition that lasts until a user corrects or dismisses it.
type Finding struct {
	Kind   FindingKind
	Volume string
	// Shared is set if the service of Slot has labeled the volume as shared.
	Shared bool
	// Slot is the consumer that it concerns, and Node the name of the node of its copy.
	Slot *skepv1.Slot
	Node string
	// Other is the consumer of the other copy, if it has one within the snapshot's scope, and OtherNode and OtherNodeID name
	// the node of that copy.
	Other                  *skepv1.Slot
	OtherNode, OtherNodeID string
	// NewVolume is the name of the new volume of StartedEmpty.
	NewVolume string
}

// Findings returns the findings about the consumers within a snapshot's scope, by volume.
func Findings(s *store.Snapshot) []Finding {
	rs := open(s)
	return rs.findings(s, rs.all())
}

// findings returns those of some records, within the scope of s.
func (rs *recordSet) findings(s *store.Snapshot, records []*record) (list []Finding) {
	for _, r := range records {
		if !mayHaveHome(r) || hasSingleUse(r) {
			continue
		}
		for _, f := range slices.Concat(rs.startedEmpty(r), rs.splits(r), rs.unused(r), rs.duplicates(r)) {
			if f.Other != nil && !sees(s, f.Other) {
				f.Other = nil
			}
			if sees(s, f.Slot) {
				list = append(list, f)
			}
		}
	}
	return list
}

// hasSingleUse reports whether a volume has one copy and one consumer, which mounts it. Most do, and have no findings.
func hasSingleUse(r *record) bool {
	return len(r.GetCopies()) == 1 && len(r.GetUsers()) == 1 && !r.GetUsers()[0].GetUnmounted()
}

// active returns the consumers of a record that existing services mount and that are bound to a copy on a node's disk.
// Without a task, one counts only if its next task will return to that copy.
func (rs *recordSet) active(r *record) []*consumer {
	return slices.DeleteFunc(slices.Clone(r.GetUsers()), func(u *consumer) bool {
		c := copyOn(r, u.GetNodeId())
		if c == nil || c.GetExternal() || rs.isFormer(u) {
			return true
		}
		hasReplica := rs.position(u) <= max(1, uint64(model.Replicas(Service(rs.s, u).GetSpec())))
		returns := keepsCopy(u) && hasReplica
		return !returns && len(Wanted(rs.s, u)) == 0
	})
}

// reference returns the active consumer with whose copy the others are compared: one at the home, or else a writer. It is
// nil if none of them writes.
func (rs *recordSet) reference(r *record, active []*consumer) *consumer {
	if !slices.ContainsFunc(active, writes) {
		return nil
	}
	atHome := slices.DeleteFunc(slices.Clone(active), func(u *consumer) bool { return u.GetNodeId() != r.GetHomeNodeId() })
	return cmp.Or(first(atHome, rs.isActiveWriter), first(atHome, writes), first(atHome, rs.hasTask), first(active, writes))
}

func (rs *recordSet) hasTask(u *consumer) bool { return len(Wanted(rs.s, u)) > 0 }

// runsOnCopy reports whether a consumer's task runs on the node of its copy.
func (rs *recordSet) runsOnCopy(u *consumer) bool {
	return u.GetNodeId() != "" && runningOn(rs.s, u).GetId() == u.GetNodeId()
}

func finding(kind FindingKind, r *record, u *consumer, other *nodeCopy) Finding {
	own := copyOn(r, u.GetNodeId())
	return Finding{
		Kind: kind, Volume: r.GetName(), Slot: SlotOf(u), Node: own.GetHostname(), OtherNode: other.GetHostname(), OtherNodeID: other.GetNodeId(),
	}
}

// splits returns at most one finding of each kind for each service that has a separate copy.
func (rs *recordSet) splits(r *record) (list []Finding) {
	if len(r.GetCopies()) < 2 {
		return nil
	}
	active := slices.DeleteFunc(rs.active(r), func(u *consumer) bool { // status reports a task that waits for a lost copy
		return copyOn(r, u.GetNodeId()).GetLost() && !rs.runsOnCopy(u)
	})
	reference := rs.reference(r, active)
	if reference == nil {
		return nil
	}
	common := copyOn(r, reference.GetNodeId())
	for _, u := range active {
		dismissed := u.GetAccepted() && reference.GetAccepted()
		intended := rs.copiesLabel(u) == volumespec.CopiesSeparate || rs.copiesLabel(reference) == volumespec.CopiesSeparate
		if u.GetNodeId() == reference.GetNodeId() || dismissed || intended {
			continue
		}
		f := finding(rs.splitKind(u, common, active), r, u, common)
		f.Other, f.Shared = SlotOf(reference), rs.shares(u)
		if !slices.ContainsFunc(list, func(o Finding) bool { return o.Kind == f.Kind && sameService(o.Slot, u) }) {
			list = append(list, f)
		}
	}
	return list
}

// splitKind says why a consumer does not use the common copy.
func (rs *recordSet) splitKind(u *consumer, common *nodeCopy, active []*consumer) FindingKind {
	service := Service(rs.s, u)
	hasSiblingThere := slices.ContainsFunc(active, func(o *consumer) bool {
		return sameService(o, u) && writes(o) && o.GetNodeId() == common.GetNodeId()
	})
	isReplica := !rs.shares(u) && (rs.isExtraReplica(u) || writes(u) && hasSiblingThere)
	switch {
	case isReplica && slices.ContainsFunc(active, func(o *consumer) bool { return !sameService(o, u) }):
		return ReplicatedAndUsed
	case isReplica:
		return Replicated
	case !rs.query(service.GetSpec(), standIn(service, u.GetSlot())).eligible(common):
		return KeptApart
	default:
		return Split
	}
}

// unused returns the findings about data that no task will see.
func (rs *recordSet) unused(r *record) []Finding {
	active := rs.active(r)
	reference := rs.reference(r, active)
	switch {
	case reference == nil && len(active) == 0:
		return rs.unmounted(r)
	case reference == nil || reference.GetUnconfirmed(): // for the latter, status asks for a choice between the copies
		return nil
	case rs.copiesLabel(reference) == volumespec.CopiesSeparate:
		return nil
	}
	c := first(r.GetCopies(), func(c *nodeCopy) bool {
		isUsed := slices.ContainsFunc(active, func(u *consumer) bool { return u.GetNodeId() == c.GetNodeId() })
		return !isUsed && rs.assignable(c) && (rs.isUnclaimed(r, c) || rs.isAbandoned(r, c))
	})
	if c == nil {
		return nil
	}
	if c.GetRejoined() {
		return []Finding{finding(Rejoined, r, reference, c)}
	}
	return []Finding{finding(Unused, r, reference, c)}
}

// isUnclaimed reports whether a node has only reported a copy or has rejoined with it, and no task mounts it.
func (rs *recordSet) isUnclaimed(r *record, c *nodeCopy) bool {
	return (c.GetFound() || c.GetRejoined()) && len(consumersOn(r, c.GetNodeId())) == 0 && len(rs.tasksOn(c)) == 0
}

// isAbandoned reports whether a copy without active consumers matters, until that is dismissed: it is the home, or has the
// data of a slot that scaling has removed or of a former protected writer.
func (rs *recordSet) isAbandoned(r *record, c *nodeCopy) bool {
	return anyOn(r, c, func(u *consumer) bool {
		matters := rs.isServiceWriter(u) || rs.isProtectedWriter(u) || c == homeOf(r)
		return matters && writes(u) && !u.GetAccepted()
	})
}

// unmounted returns a finding if an existing service has written to a volume and no longer mounts it, unless
// startedEmpty does.
func (rs *recordSet) unmounted(r *record) []Finding {
	u := first(r.GetUsers(), func(u *consumer) bool { return use{u, r}.hasUnmountedData() && Service(rs.s, u) != nil })
	if u == nil || len(rs.startedEmpty(r)) > 0 {
		return nil
	}
	return []Finding{finding(Unmounted, r, u, nil)}
}
