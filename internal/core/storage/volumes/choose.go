package volumes

import (
	"cmp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
)

// This file decides which copy of one volume a task must use.

// choice is the result for one volume.
type choice struct {
	mount

	copy *nodeCopy
	// own is set if the slot has this copy already, and required if the task waits for it.
	own, required bool
	held          string
	undecided     *Question
}

// choose applies the rules of docs/decisions/volume-records.md to one volume.
func (q *query) choose(r *record, m mount) choice {
	u := consumerOf(r, q.slot)
	own := copyOn(r, u.GetNodeId())
	released := u != nil && u.GetNodeId() == "" && !u.GetUnconfirmed()
	switch {
	case own.GetExternal() && !volumespec.Stays(q.spec.GetAnnotations()):
		return choice{}
	case m.shared() && homeOf(r) != nil:
		return q.shareHome(r, m)
	case own != nil && (keepsCopy(u) || q.isExtra(m)):
		return q.take(r, m, own)
	case isPin(m.name):
		return q.choosePin(m, released)
	case m.perNode():
		return choice{}
	}
	if restoring := first(r.GetUsers(), isBeingRestored); restoring != nil {
		return choice{held: restoring.GetHold().GetText()}
	}
	switch {
	case released:
		return q.chooseAfterRelease(r, m)
	case q.isExtra(m):
		return q.take(r, m, q.predecessorsCopy(r))
	}
	if c := cmp.Or(q.commandsCopy(r), q.homeOrSeparate(r, m)); c != nil {
		return q.join(r, m, c)
	}
	if hasData(own) && !written(r, own) { // it has read this copy, and nothing else has written to one
		return q.join(r, m, own)
	}
	return q.adopt(r, m)
}

// isBeingRestored reports whether a consumer without a copy waits for one from a backup.
func isBeingRestored(u *consumer) bool { return u.GetNodeId() == "" && u.GetHold() != nil }

// shareHome chooses the home of a shared volume, unless a user has yet to decide between its copies.
func (q *query) shareHome(r *record, m mount) choice {
	c := q.take(r, m, homeOf(r))
	if copies := q.copiesToUnite(r); len(copies) > 1 {
		c.undecided = q.askToUnite(m, copies)
	}
	return c
}

// chooseAfterRelease prefers the home for a slot that a user has let start without its data, but never waits for it.
func (q *query) chooseAfterRelease(r *record, m mount) choice {
	home := q.usableHome(r)
	inUse := anyOn(r, home, func(u *consumer) bool { return writes(u) && !q.isRemovedSlot(u) })
	if !inUse || q.isExtra(m) || unavailable(q.s.Node(home.GetNodeId())) {
		return choice{}
	}
	return choice{mount: m, copy: home, held: holdOn(r, home)}
}

// predecessorsCopy returns the copy that the same replica of a former service has written to last, or nil.
func (q *query) predecessorsCopy(r *record) *nodeCopy {
	var last *consumer
	for _, u := range r.GetUsers() {
		c := copyOn(r, u.GetNodeId())
		hasCopy := writes(u) && c != nil && !c.GetExternal()
		isPredecessor := q.isFormer(u) && !q.isSibling(u) && q.position(u) == q.position(q.slot)
		isNewer := last == nil || u.GetAfter().AsTime().After(last.GetAfter().AsTime())
		if hasCopy && isPredecessor && isNewer {
			last = u
		}
	}
	return copyOn(r, last.GetNodeId())
}

// commandsCopy returns, for a one-off command, the copy that its service writes to; otherwise nil.
func (q *query) commandsCopy(r *record) *nodeCopy {
	service := workload.OneOffOf(q.spec.GetAnnotations())
	u := first(r.GetUsers(), func(u *consumer) bool {
		return strings.EqualFold(u.GetService(), service) && q.isMainWriter(u) && mayBeHome(r, copyOn(r, u.GetNodeId()))
	})
	return copyOn(r, u.GetNodeId())
}

// usableHome returns the home, or nil if there is none or only other replicas of the task's service write to it.
func (q *query) usableHome(r *record) *nodeCopy {
	hasReplicas := q.spec.GetReplicated() != nil && several(q.spec)
	if hasReplicas && !anyOn(r, homeOf(r), func(u *consumer) bool { return writes(u) && !q.isSibling(u) }) {
		return nil
	}
	return homeOf(r)
}

// homeOrSeparate returns the home, unless the task's constraints keep it apart from there on purpose. It then returns the
// separate copy of another service that they allow, or nil.
func (q *query) homeOrSeparate(r *record, m mount) *nodeCopy {
	home := q.usableHome(r)
	if home == nil || q.eligible(home) {
		return home
	}
	separate := first(r.GetCopies(), func(c *nodeCopy) bool {
		return mayBeHome(r, c) && anyOn(r, c, q.isActiveWriter) && q.eligible(c)
	})
	var isApart bool
	if m.readOnly { // it may have been given data of its own
		isApart = separate != nil || len(q.foundCopies(r)) > 0 && !q.take(r, m, home).required
	} else { // the data of another service was never its own
		isApart = q.spec.GetReplicated() != nil && anyOn(r, home, q.isServiceWriter)
	}
	if isApart {
		return separate
	}
	return home
}

// take chooses a copy, which may be nil.
func (q *query) take(r *record, m mount, c *nodeCopy) choice {
	if c == nil {
		return choice{}
	}
	u := consumerOf(r, q.slot)
	isBound := u.GetNodeId() == c.GetNodeId()
	taken := choice{mount: m, copy: c, own: isBound && (keepsCopy(u) || !written(r, c) || q.isExtra(m))}
	peersCopy := c
	if c.GetLost() && u.GetUnconfirmed() { // it may have moved since the state was saved
		peersCopy = cmp.Or(homeOf(r), c)
	}
	hasProtectedPeer := anyOn(r, peersCopy, func(o *consumer) bool { return writes(o) && o.GetProtected() && !q.isSibling(o) })
	waitsWithPeer := hasProtectedPeer && !q.optsOut && !q.isExtra(m)
	taken.required = q.protected || waitsWithPeer || q.isCommand()
	if !isBound {
		taken.held = holdOn(r, c)
	}
	isInDoubt := taken.required && (taken.own && u.GetUnconfirmed() || !taken.own && isUnconfirmed(r, c))
	if isInDoubt {
		taken.undecided = q.doubt(r, c)
	}
	return taken
}

func (q *query) isCommand() bool { return workload.OneOffOf(q.spec.GetAnnotations()) != "" }

// holdOn returns why the writers of a copy are held, or "".
func holdOn(r *record, c *nodeCopy) string {
	return first(consumersOn(r, c.GetNodeId()), func(u *consumer) bool { return writes(u) && u.GetHold() != nil }).GetHold().GetText()
}

// join is take for a task that has not written to any copy. A protected one waits if another may have its data.
func (q *query) join(r *record, m mount, c *nodeCopy) choice {
	taken := q.take(r, m, c)
	onlyReadsOwn := m.readOnly && !written(r, c)
	if q.protected && !onlyReadsOwn {
		taken.undecided = cmp.Or(taken.undecided, q.doubtBeforeJoining(r, m, c))
	}
	return taken
}

// adopt chooses among the copies of a volume that has no home for the task.
func (q *query) adopt(r *record, m mount) choice {
	list := q.foundCopies(r)
	if likely := slices.DeleteFunc(slices.Clone(list), q.hasOnlyImageFiles); len(likely) > 0 {
		list = likely
	}
	list = append(list, q.orphanedCopies(r)...)
	required := q.protected || q.isCommand() && len(list) == 1
	switch {
	case len(list) > 1 && q.onEveryNode(m):
		return choice{}
	case len(list) > 1 && required:
		return choice{undecided: q.askToChoose(m, list...)}
	case q.protected && q.awaitReports(r) != nil:
		return choice{undecided: q.awaitReports(r)}
	case len(list) != 1:
		return choice{}
	default:
		return choice{mount: m, copy: list[0], required: required}
	}
}
