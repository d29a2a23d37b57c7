package volumes

import (
	"cmp"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// Observe updates the users of a service from its spec, and from where its tasks run. It also adds users for tasks that
// started without a claim: on an older node, or before the swarm kept records.
func Observe(s *store.Snapshot, service *api.Service, now time.Time) Update {
	b := open(s)
	if service == nil {
		return Update{b}
	}
	for _, slot := range b.slots(model.NameOf(service)) {
		b.uses(slot) // which derives their flags from the spec
	}
	if !Tracked(service.GetSpec()) {
		return Update{b}
	}
	slots := map[uint64][]*api.Task{}
	for t := range s.TasksByService(service.GetId()) {
		if model.Started(t) && !neverRan(t) && s.Node(t.GetNodeId()) != nil {
			slots[t.GetSlot()] = append(slots[t.GetSlot()], t)
		}
	}
	for _, number := range slices.Sorted(maps.Keys(slots)) {
		tasks, t := slots[number], standIn(service, number)
		slices.SortFunc(tasks, func(a, b *api.Task) int {
			return cmp.Or(createdAt(a).Compare(createdAt(b)), cmp.Compare(a.GetId(), b.GetId()))
		})
		uses := b.uses(slotOfTask(t))
		if slices.ContainsFunc(uses, func(u use) bool { return u.GetHold() != nil }) {
			continue
		}
		for _, m := range mountsOf(t) {
			// The records of slots omit the volumes that are not on a node's disk.
			omitted := !s.Allows(feature.LevelVolumes) && len(uses) > 0 && userOf(b.get(m.name), slotOfTask(t)) == nil
			if !omitted && b.recordable(service, slotOfTask(t), m) {
				b.observe(service, m, slices.DeleteFunc(slices.Clone(tasks), func(t *api.Task) bool { return !mounts(t, m) }), now)
			}
		}
	}
	b.notePrimary(service)
	return Update{b}
}

// mounts reports whether a task uses a volume. Any task of a slot uses its pin.
func mounts(t *api.Task, m mount) bool {
	return isPin(m.name) || slices.ContainsFunc(mountsOf(t), func(o mount) bool { return o.name == m.name })
}

// observe updates one user from the started tasks of its slot, oldest first.
func (b *book) observe(service *api.Service, m mount, tasks []*api.Task, now time.Time) {
	if len(tasks) == 0 {
		return
	}
	r, slot := b.get(m.name), slotOfTask(tasks[0])
	copyOf := func(t *api.Task) *nodeCopy { return b.copyFor(t, m, b.s.Node(t.GetNodeId())) }
	if userOf(r, slot) == nil {
		t := first(tasks, wanted)
		// A task that has ended may never have run, so it counts only if no node has reported a copy or may still do so.
		if t == nil && len(r.GetCopies()) == 0 && !m.readOnly && (isPin(m.name) || len(unreported(b.s)) == 0) {
			t = tasks[len(tasks)-1]
		}
		if t == nil {
			return
		}
		u := b.ensureUser(slot, m)
		bind(u.user, copyOf(t))
		u.ServiceId, u.After = service.GetId(), t.GetMeta().GetCreatedAt()
		u.Assigned = m.readOnly && !written(r, u.current()) && slices.ContainsFunc(r.GetUsers(), writes)
	}
	u := use{userOf(r, slot), r}
	// While a task on the user's own node is still wanted, either of two tasks may continue.
	contested := slices.ContainsFunc(tasks, func(t *api.Task) bool { return t.GetNodeId() == u.GetNodeId() && wanted(t) })
	for _, t := range slices.Backward(tasks) {
		newer := u.GetServiceId() != service.GetId() || u.GetAfter() == nil || createdAt(t).After(u.GetAfter().AsTime())
		switch {
		case !runs(b.s, t) && (t.GetStatus().GetState() != api.TaskState_COMPLETE || !newer):
			continue
		case t.GetNodeId() == u.GetNodeId():
		case !contested && (!writes(u.user) || !onlyReads(t, m.name)): // a task that reads does not move its slot's data
			b.failOver(u, copyOf(t), now)
			u.ServiceId, u.After = service.GetId(), t.GetMeta().GetCreatedAt()
		case u.GetNodeId() == "" && !u.GetUnconfirmed(): // unless it has none left
			u.ReadOnly = true
			bind(u.user, copyOf(t))
		case leftOn(u.user, t.GetNodeId()) == nil:
			leave(u.user, copyOf(t), now, false)
		}
		return
	}
}

func onlyReads(t *api.Task, name string) bool {
	return slices.ContainsFunc(mountsOf(t), func(m mount) bool { return m.name == name && m.readOnly })
}

// failOver binds a user to the copy on which its task has started. The other users of its former copy follow, unless they
// wait for their data or still have a task there.
func (b *book) failOver(u use, to *nodeCopy, now time.Time) {
	from := u.current()
	leave(u.user, from, now, false)
	bind(u.user, to)
	if from == nil || !b.independent(u.user) {
		return
	}
	idle := func(o *user) bool { return !o.GetProtected() && !wantedOn(b.s, o, from.GetNodeId()) }
	b.follow(u.record, from, to, func(o *user) bool { return idle(o) && unavailable(b.s.Node(from.GetNodeId())) && !sameService(o, u) }, idle)
}

// follow binds users of one copy to another, and returns them: the independent ones that match, and once none of those is
// left, the dependent ones that match. Further replicas have copies of their own, and stay.
func (b *book) follow(r *record, from, to *nodeCopy, independent, dependent func(*user) bool) (moved []*user) {
	move := func(match func(*user) bool) {
		for _, o := range usersOn(r, from.GetNodeId()) {
			if !b.furtherUser(o) && match(o) {
				bind(o, to)
				moved = append(moved, o)
			}
		}
	}
	move(func(o *user) bool { return b.independent(o) && independent(o) })
	if !slices.ContainsFunc(usersOn(r, from.GetNodeId()), b.owns) {
		move(dependent)
	}
	return moved
}

// Unrecorded reports whether a task runs on a node without being a user of its volumes, as during an upgrade.
func Unrecorded(s *store.Snapshot, nodeID string) bool {
	b := open(s)
	for t := range s.TasksByNode(nodeID) {
		service := s.Service(t.GetServiceId())
		if service == nil || !runs(s, t) || !Tracked(service.GetSpec()) {
			continue
		}
		if slices.ContainsFunc(mountsOf(standIn(service, t.GetSlot())), func(m mount) bool {
			return mounts(t, m) && userOf(b.get(m.name), slotOfTask(t)) == nil && b.recordable(service, slotOfTask(t), m)
		}) {
			return true
		}
	}
	return false
}

// ForgetCommand removes a one-off command, which has been removed, from the users of the copies that have others.
func ForgetCommand(tx *store.Tx, random io.Reader, name string) error {
	b := open(tx.Snapshot())
	for _, slot := range b.slots(name) {
		for _, u := range b.uses(slot) {
			others := slices.DeleteFunc(usersOn(u.record, u.GetNodeId()), func(o *user) bool { return o == u.user })
			if u.GetHold() == nil && (!writes(u.user) || u.current() == nil || slices.ContainsFunc(others, writes)) {
				removeUser(u.record, u.user)
			}
		}
	}
	return b.save(tx, random)
}
