package volumes

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file finds the copies that may have a task's data in place of the one that it would get. A protected task then
// waits until a user has chosen.

// Doubt returns why the data that a restored state names for a protected slot may be outdated, or "".
func Doubt(s *store.Snapshot, slot Slot) string {
	q := &query{recordSet: open(s), slot: SlotOf(slot)}
	for _, u := range q.uses(slot) {
		if u.GetUnconfirmed() && u.GetProtected() && !u.GetUnmounted() && u.current() != nil {
			if question := q.doubt(u.record, u.current()); question != nil {
				return question.String()
			}
		}
	}
	return ""
}

// isUnconfirmed reports whether a restored state names a copy, and no protected writer has run on it since.
func isUnconfirmed(r *record, c *nodeCopy) bool {
	restored := anyOn(r, c, func(u *consumer) bool { return writes(u) && u.GetUnconfirmed() })
	confirmed := anyOn(r, c, func(u *consumer) bool { return writes(u) && u.GetProtected() && !u.GetUnconfirmed() })
	return restored && !confirmed
}

// doubt says why the copy that a restored state names may not be the newest, or returns nil.
func (q *query) doubt(r *record, recorded *nodeCopy) *Question {
	others := slices.DeleteFunc(slices.Clone(r.GetCopies()), func(c *nodeCopy) bool {
		isAnothersData := written(r, c) && !recorded.GetLost()
		return c == recorded || isAnothersData || !q.assignable(c)
	})
	if len(others) == 0 {
		return cmp.Or(q.awaitReports(r), q.awaitFormerManagers(r, recorded))
	}
	state := "on " + q.describe(recorded)
	if recorded.GetLost() {
		state = "on node " + recorded.GetHostname() + ", which no longer has it"
	} else if q.s.Node(recorded.GetNodeId()) == nil {
		state = "on a former node named " + recorded.GetHostname()
	}
	return q.ask(fmt.Sprintf("the restored state has volume %s %s, but there is other data on %s", r.GetName(), state, q.describe(others...)),
		append(others, recorded)...)
}

// awaitReports names the nodes that may have a copy of which a restored state does not know, or returns nil.
func (q *query) awaitReports(r *record) *Question {
	names := unreported(q.s)
	if len(names) == 0 {
		return nil
	}
	question := q.ask(fmt.Sprintf("volume %s may be on a node that has not reported since the state was restored (%s)",
		r.GetName(), strings.Join(names[:min(len(names), maxLeft)], ", ")), r.GetCopies()...)
	question.AwaitsReports = true
	return question
}

// awaitFormerManagers names the hosts that the restore removed and that may have newer data than a copy, or returns nil.
func (q *query) awaitFormerManagers(r *record, recorded *nodeCopy) *Question {
	names := Settings(q.s).GetFormerManagers()
	isOnDisk := q.s.Node(recorded.GetNodeId()) != nil && recorded.GetId() != ""
	if len(names) == 0 || !isOnDisk {
		return nil
	}
	question := q.ask(fmt.Sprintf("volume %s may have newer data on a former manager that has not joined since the state was restored (%s)",
		r.GetName(), strings.Join(names[:min(len(names), maxLeft)], ", ")), recorded)
	question.AwaitsFormerManagers = true
	return question
}

// doubtBeforeJoining says why another copy than target may have the data of a task that is new to a volume, or returns
// nil. Without a protected writer, target may have started empty.
func (q *query) doubtBeforeJoining(r *record, m mount, target *nodeCopy) *Question {
	trusted := anyOn(r, target, func(u *consumer) bool { return writes(u) && u.GetProtected() && !q.isExtraReplica(u) })
	var conflicting []*nodeCopy
	if !trusted && len(q.foundCopies(r)) > 0 && !q.onEveryNode(m) {
		conflicting = slices.DeleteFunc(q.foundCopies(r), q.hasOnlyImageFiles)
	}
	if !m.readOnly { // a reader chooses again at each start
		conflicting = append(conflicting, slices.DeleteFunc(q.orphanedCopies(r), func(c *nodeCopy) bool {
			return trusted && !anyOn(r, c, func(u *consumer) bool { return writes(u) && !u.GetAccepted() })
		})...)
	}
	conflicting = slices.DeleteFunc(conflicting, func(c *nodeCopy) bool { return c == target })
	switch {
	case len(conflicting) > 0:
		return q.askToChoose(m, append(conflicting, target)...)
	case !trusted:
		return q.awaitReports(r)
	default:
		return nil
	}
}

// foundCopies returns the copies with data that nodes have only reported, and that the task could use.
func (q *query) foundCopies(r *record) []*nodeCopy {
	return slices.DeleteFunc(slices.Clone(r.GetCopies()), func(c *nodeCopy) bool {
		isFound := c.GetFound() && hasData(c)
		return !isFound || !q.eligible(c) || q.createdBySibling(c)
	})
}

// orphanedCopies returns the copies with the data of a former protected writer, which the task could use.
func (q *query) orphanedCopies(r *record) []*nodeCopy {
	return slices.DeleteFunc(slices.Clone(r.GetCopies()), func(c *nodeCopy) bool {
		isOrphaned := anyOn(r, c, func(u *consumer) bool { return q.isFormer(u) && q.isProtectedWriter(u) })
		return !isOrphaned || !hasData(c) || !q.eligible(c)
	})
}

// copiesToUnite returns the home of a shared volume, and the other copies that have data of its tasks. Until the first of
// those has used the home, that may be any copy with data.
func (q *query) copiesToUnite(r *record) []*nodeCopy {
	isSharing := func(u *consumer) bool { return q.shares(u) || q.isSibling(u) && !u.GetUnmounted() }
	isSharingWriter := func(u *consumer) bool { return writes(u) && isSharing(u) }
	isUndismissedWriter := func(u *consumer) bool { return writes(u) && !u.GetAccepted() }
	home, found := homeOf(r), slices.DeleteFunc(q.foundCopies(r), q.hasOnlyImageFiles)
	list, isNew := []*nodeCopy{home}, !anyOn(r, home, isSharing)
	for _, c := range r.GetCopies() {
		if c == home || !hasData(c) {
			continue
		}
		mayBeItsData := q.assignable(c) && (anyOn(r, c, isUndismissedWriter) || slices.Contains(found, c))
		if anyOn(r, c, isSharingWriter) || isNew && mayBeItsData {
			list = append(list, c)
		}
	}
	return list
}

// createdBySibling reports whether a copy may be one that another replica is about to claim, with the files of its image.
// That is of no concern if the replicas share the volume.
func (q *query) createdBySibling(c *nodeCopy) bool {
	isShared := first(labeledMounts(q.spec, q.task), func(m mount) bool { return m.name == c.GetName() }).shared()
	if c.GetNodeId() == q.task.GetNodeId() || isShared {
		return false
	}
	for t := range q.s.TasksByService(q.task.GetServiceId()) {
		isOtherReplica := t.GetSlot() != q.task.GetSlot() && wanted(t)
		if isOtherReplica && t.GetNodeId() == c.GetNodeId() && mounts(t, mount{name: c.GetName()}) {
			return true
		}
	}
	return false
}

// hasOnlyImageFiles reports whether a copy has only the files of the image of the extra replicas that mount it.
func (rs *recordSet) hasOnlyImageFiles(c *nodeCopy) bool {
	return c.GetSeeded() && rs.onlyExtraReplicasOn(c)
}

// onlyExtraReplicasOn reports whether extra replicas mount a copy, and no other tasks.
func (rs *recordSet) onlyExtraReplicasOn(c *nodeCopy) bool {
	tasks := rs.tasksOn(c)
	return len(tasks) > 0 && !slices.ContainsFunc(tasks, func(t *api.Task) bool { return rs.position(slotOfTask(t)) <= 1 })
}

// tasksOn returns the wanted tasks on the node of a copy that mount it, including global ones.
func (rs *recordSet) tasksOn(c *nodeCopy) []*api.Task {
	return slices.DeleteFunc(slices.Collect(rs.s.TasksByNode(c.GetNodeId())), func(t *api.Task) bool {
		return !wanted(t) || !mounts(t, mount{name: c.GetName()})
	})
}

// assignable reports whether a copy may have data, and is on a node of the swarm.
func (rs *recordSet) assignable(c *nodeCopy) bool {
	return hasData(c) && rs.s.Node(c.GetNodeId()) != nil
}

// onEveryNode reports whether a global service mounts a volume, so that each node has data of its own.
func (q *query) onEveryNode(m mount) bool {
	for service := range q.s.Services() {
		if global(service.GetSpec()) && slices.Contains(Shared(standIn(service, 0)), m.name) {
			return true
		}
	}
	return false
}
