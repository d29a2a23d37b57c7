package volumes

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// maxIDLength bounds the IDs that nodes send.
const maxIDLength = 64

// Claim records the volumes that a node is about to start a task on. It returns why the task must wait, "" if it may
// start. A task whose data is on another node is stopped, and so replaced there.
func Claim(tx *store.Tx, random io.Reader, t *api.Task, claimed []*skepv1.LocalVolume) (wait string, _ error) {
	s := tx.Snapshot()
	service, node := s.Service(t.GetServiceId()), s.Node(t.GetNodeId())
	switch {
	case service == nil || node == nil || !wanted(t):
		return "the task is no longer wanted", nil
	case !s.Allows(feature.LevelSafety) || global(service.GetSpec()):
		return "", nil
	}
	b := open(s)
	at := b.locate(service.GetSpec(), t)
	if wait := cmp.Or(at.Held, at.Undecided, formerWriter(s, t)); wait != "" {
		return wait, nil
	}
	if at.Required && at.NodeID != "" && at.NodeID != node.GetId() {
		return "its data is on node " + at.Hostname, evict(tx, t)
	}
	c := claim{b, service, t, node, tx.Now()}
	mounts, ids := c.identify(claimed)
	for _, m := range mounts {
		wait = cmp.Or(wait, c.compare(m, ids[m.name]))
	}
	for i := 0; wait == "" && i < len(mounts); i++ {
		c.bind(mounts[i])
	}
	b.notePrimary(service)
	return wait, b.save(tx, random)
}

// claim is one call of Claim.
type claim struct {
	*book

	service *api.Service
	task    *api.Task
	node    *api.Node
	now     time.Time
}

// identify returns the volumes of the task that the node has sent and that are recorded, and their IDs. The node cannot
// add any.
func (c claim) identify(claimed []*skepv1.LocalVolume) ([]mount, map[string]string) {
	ids := map[string]string{}
	return slices.DeleteFunc(mountsOf(c.task), func(m mount) bool {
		sent := named(claimed, expand(c.task, m.source, TemplateNode(c.node)))
		ids[m.name] = sent.GetId()
		return !c.recordable(c.service, slotOfTask(c.task), m) || !isPin(m.name) && sent == nil || len(sent.GetId()) > maxIDLength
	}), ids
}

// recordable reports whether a slot is, or may become, a user of a volume.
func (b *book) recordable(service *api.Service, slot Slot, m mount) bool {
	r := b.get(m.name)
	return userOf(r, slot) != nil ||
		(!m.readOnly || b.s.Allows(feature.LevelVolumes)) && (len(r.GetUsers()) < maxUsers || Protects(b.s, service.GetSpec()))
}

// copyFor returns the copy of a task's volume on a node, and adds it if the record has none.
func (b *book) copyFor(t *api.Task, m mount, n *api.Node) *nodeCopy {
	return b.appeared(b.get(m.name), n, expand(t, m.source, TemplateNode(n)))
}

// appeared is ensureCopy for a volume that a node has now. One that a restored state does not know may be of any age.
func (b *book) appeared(r *record, n *api.Node, name string) *nodeCopy {
	c := copyOn(r, n.GetId())
	if c == nil {
		c = ensureCopy(r, n.GetId(), model.NodeName(n), name)
		c.Seeded = !Awaited(b.s, n.GetId()) && b.onlyFurtherOn(c)
	}
	return c
}

// compare records the ID of a volume on the node, and returns why the task must wait. A volume without an ID is not on the
// node's disk.
func (c claim) compare(m mount, id string) (wait string) {
	r, here := c.get(m.name), c.copyFor(c.task, m, c.node)
	if here.GetId() != "" && here.GetId() != id {
		users := slices.DeleteFunc(usersOn(r, here.GetNodeId()), func(u *user) bool { return !c.misses(u) })
		if u := first(users, (*user).GetProtected); u != nil {
			if here.Lost = true; model.OptsOutOfStay(c.service.GetSpec().GetAnnotations()) {
				return ""
			}
			return fmt.Sprintf("volume %s on node %s was deleted or replaced, so the task does not start: restore its data, "+
				"or accept it as it is, with `skep volume assign %s %[2]s`", here.GetName(), here.GetHostname(), SlotName(u))
		}
		for _, u := range users {
			leave(u, here, c.now, true)
		}
	}
	here.Id, here.Lost, here.External = id, false, id == "" && !isPin(m.name)
	return ""
}

// misses reports whether a user has lost data if its copy was replaced. Removing a service and its volume is the usual way
// to reset it, unless the service is created again and labels protect the data.
func (c claim) misses(u *user) bool {
	service := Service(c.s, u)
	return writes(u) && !u.GetUnmounted() && service != nil && (service.GetId() == u.GetServiceId() || u.GetStay() || u.GetGuarded())
}

// bind binds the task's slot to the node's copy, unless it has another. Observe then does so once the task runs.
func (c claim) bind(m mount) {
	u := c.ensureUser(slotOfTask(c.task), m)
	belongTo(u.user, c.service)
	rebinds := u.current() == nil || u.current().GetExternal() || u.GetReadOnly() && !u.GetAssigned()
	if rebinds && u.GetNodeId() != c.node.GetId() {
		u.After = c.task.GetMeta().GetCreatedAt()
	}
	u.ReadOnly = u.GetReadOnly() && m.readOnly
	if c.refresh(u.record, u.user); rebinds || u.GetNodeId() == c.node.GetId() {
		bind(u.user, copyOn(u.record, c.node.GetId()))
	}
}

// belongTo associates a user with the service that has its name now.
func belongTo(u *user, s *api.Service) {
	if u.GetServiceId() != s.GetId() {
		u.ServiceId, u.After = s.GetId(), nil
	}
}

// evict stops a task, which is then replaced whatever its restart policy says.
func evict(tx *store.Tx, t *api.Task) error {
	t = model.Clone(t)
	t.DesiredState = api.TaskState_SHUTDOWN
	model.SetTaskLabel(t, model.EvictedLabel, "true")
	return tx.Update(t)
}
