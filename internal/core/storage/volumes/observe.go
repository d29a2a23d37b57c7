package volumes

import (
	"cmp"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// Observe updates the consumers of a service from its spec, and from where its tasks run. It also adds consumers for
// tasks that started without a claim: on a Docker Engine, or before the swarm kept records.
func Observe(s *store.Snapshot, service *api.Service, now time.Time) Update {
	rs := open(s)
	if service == nil {
		return Update{rs}
	}
	for _, slot := range rs.slots(model.NameOf(service)) {
		rs.uses(slot) // which derives their flags from the spec
	}
	if !Tracked(service.GetSpec()) {
		return Update{rs}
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
		uses := rs.uses(slotOfTask(t))
		if slices.ContainsFunc(uses, func(u use) bool { return u.GetHold() != nil }) {
			continue
		}
		for _, m := range mountsOf(t) {
			if rs.recordable(service, slotOfTask(t), m) {
				rs.observe(service, m, slices.DeleteFunc(slices.Clone(tasks), func(t *api.Task) bool { return !mounts(t, m) }), now)
			}
		}
	}
	rs.notePrimary(service)
	return Update{rs}
}

// mounts reports whether a task uses a volume. Any task of a slot uses its pin.
func mounts(t *api.Task, m mount) bool {
	return isPin(m.name) || slices.ContainsFunc(mountsOf(t), func(o mount) bool { return o.name == m.name })
}

// observe updates one consumer from the started tasks of its slot, oldest first.
func (rs *recordSet) observe(service *api.Service, m mount, tasks []*api.Task, now time.Time) {
	if len(tasks) == 0 {
		return
	}
	r, slot := rs.get(m.name), slotOfTask(tasks[0])
	copyOf := func(t *api.Task) *nodeCopy { return rs.copyFor(t, m, rs.s.Node(t.GetNodeId())) }
	if consumerOf(r, slot) == nil {
		t := first(tasks, wanted)
		// A task that has ended may never have run, so it counts only if no node has reported a copy or may still do so.
		hasNoCopies := len(r.GetCopies()) == 0 && (isPin(m.name) || len(unreported(rs.s)) == 0)
		if t == nil && hasNoCopies && !m.readOnly {
			t = tasks[len(tasks)-1]
		}
		if t == nil {
			return
		}
		u := rs.ensureConsumer(slot, m)
		rs.bindStarted(u.consumer, copyOf(t))
		u.ServiceId, u.After = service.GetId(), t.GetMeta().GetCreatedAt()
		u.Assigned = m.readOnly && !written(r, u.current()) && slices.ContainsFunc(r.GetUsers(), writes)
		rs.offerHome(u)
	}
	u := use{consumerOf(r, slot), r}
	// While a task on the consumer's own node is still wanted, either of two tasks may continue.
	contested := slices.ContainsFunc(tasks, func(t *api.Task) bool { return t.GetNodeId() == u.GetNodeId() && wanted(t) })
	for _, t := range slices.Backward(tasks) {
		newer := u.GetServiceId() != service.GetId() || u.GetAfter() == nil || createdAt(t).After(u.GetAfter().AsTime())
		switch {
		case !runs(rs.s, t) && (t.GetStatus().GetState() != api.TaskState_COMPLETE || !newer):
			continue
		case t.GetNodeId() == u.GetNodeId():
		case !contested && (!writes(u.consumer) || !onlyReads(t, m.name)): // a task that reads does not move its slot's data
			rs.failOver(u, copyOf(t), now)
			u.ServiceId, u.After = service.GetId(), t.GetMeta().GetCreatedAt()
		case u.GetNodeId() == "" && !u.GetUnconfirmed(): // unless it has none left
			u.ReadOnly = true
			bind(u.consumer, copyOf(t))
		case leftOn(u.consumer, t.GetNodeId()) == nil:
			leave(u.consumer, copyOf(t), now, false)
		}
		return
	}
}

func onlyReads(t *api.Task, name string) bool {
	return slices.ContainsFunc(mountsOf(t), func(m mount) bool { return m.name == name && m.readOnly })
}

// failOver binds a consumer to the copy on which its task has started. The home goes along, with its idle consumers,
// unless another writer keeps it. The consumer then has a separate copy.
func (rs *recordSet) failOver(u use, to *nodeCopy, now time.Time) {
	r, from := u.record, u.current()
	leave(u.consumer, from, now, false)
	rs.bindStarted(u.consumer, to)
	isIdle := func(o *consumer) bool { return !o.GetProtected() && !wantedOn(rs.s, o, from.GetNodeId()) }
	keepsHome := func(o *consumer) bool {
		canReturn := rs.isServiceWriter(o) && !unavailable(rs.s.Node(from.GetNodeId()))
		return rs.shares(o) || rs.isMainWriter(o) && (canReturn || !isIdle(o))
	}
	leavesHome := from != nil && from == homeOf(r) && rs.isActiveWriter(u.consumer)
	if leavesHome && !anyOn(r, from, keepsHome) {
		rebind(r, from, to, func(o *consumer) bool { return isIdle(o) && !rs.isExtraReplica(o) })
		setHome(r, to)
	}
	rs.offerHome(u)
}

// Unrecorded reports whether a task runs on a node without being a consumer of its volumes, as during an upgrade.
func Unrecorded(s *store.Snapshot, nodeID string) bool {
	rs := open(s)
	for t := range s.TasksByNode(nodeID) {
		service := s.Service(t.GetServiceId())
		if service == nil || !runs(s, t) || !Tracked(service.GetSpec()) {
			continue
		}
		if slices.ContainsFunc(mountsOf(standIn(service, t.GetSlot())), func(m mount) bool {
			return mounts(t, m) && consumerOf(rs.get(m.name), slotOfTask(t)) == nil && rs.recordable(service, slotOfTask(t), m)
		}) {
			return true
		}
	}
	return false
}

// ForgetCommand removes a one-off command, which has been removed, from the consumers of the copies that have others.
func ForgetCommand(tx *store.Tx, random io.Reader, name string) error {
	rs := open(tx.Snapshot())
	for _, slot := range rs.slots(name) {
		for _, u := range rs.uses(slot) {
			others := slices.DeleteFunc(consumersOn(u.record, u.GetNodeId()), func(o *consumer) bool { return o == u.consumer })
			hasOwnData := writes(u.consumer) && u.current() != nil && !slices.ContainsFunc(others, writes)
			if u.GetHold() == nil && !hasOwnData {
				removeConsumer(u.record, u.consumer)
			}
		}
	}
	return rs.save(tx, random)
}
