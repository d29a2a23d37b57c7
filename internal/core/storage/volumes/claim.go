package volumes

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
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
	case global(service.GetSpec()):
		return "", nil
	}
	rs := open(s)
	at := rs.locate(service.GetSpec(), t)
	if wait := cmp.Or(at.Held, at.Undecided, formerWriter(s, t)); wait != "" {
		return wait, nil
	}
	if at.excludes(node.GetId()) {
		return "its data is on node " + at.Hostname, evict(tx, t)
	}
	c := &claim{recordSet: rs, service: service, task: t, node: node, now: tx.Now(), isOnNetwork: isOnNetwork(t, claimed)}
	mounts, ids := c.identify(claimed)
	for _, m := range mounts {
		wait = cmp.Or(wait, c.compare(m, ids[m.name]), c.refuseSuperseded(m, ids[m.name]))
	}
	if c.foundReplaced && wait == "" { // the home may be another one now
		at = rs.locate(service.GetSpec(), t)
		if at.excludes(node.GetId()) {
			return "its data is on node " + at.Hostname, errors.Join(rs.save(tx, random), evict(tx, t))
		}
		wait = at.Undecided
	}
	for i := 0; wait == "" && i < len(mounts); i++ {
		c.notePredecessors(mounts[i])
		c.bind(mounts[i])
	}
	rs.notePrimary(service)
	return wait, rs.save(tx, random)
}

// claim is one call of Claim.
type claim struct {
	*recordSet

	service *api.Service
	task    *api.Task
	node    *api.Node
	now     time.Time
	// foundReplaced is set once the node has another volume than the record says.
	foundReplaced bool
	// isOnNetwork is set if the directories of the task are on network file systems.
	isOnNetwork bool
}

// identify returns the volumes of the task that the node has sent and that are recorded, and their IDs. The node cannot
// add any.
func (c *claim) identify(claimed []*skepv1.LocalVolume) ([]mount, map[string]string) {
	ids := map[string]string{}
	return slices.DeleteFunc(labeledMounts(c.service.GetSpec(), c.task), func(m mount) bool {
		sent := named(claimed, expand(c.task, m.source, TemplateNode(c.node)))
		ids[m.name] = sent.GetId()
		identified := isPin(m.name) || sent != nil && len(sent.GetId()) <= maxIDLength
		return !identified || !c.recordable(c.service, slotOfTask(c.task), m)
	}), ids
}

// recordable reports whether a slot is, or may become, a consumer of a volume.
func (rs *recordSet) recordable(service *api.Service, slot Slot, m mount) bool {
	r := rs.get(m.name)
	hasRoom := len(r.GetUsers()) < maxConsumers || Protects(rs.s, service.GetSpec())
	return consumerOf(r, slot) != nil || hasRoom
}

// copyFor returns the copy of a task's volume on a node, and adds it if the record has none.
func (rs *recordSet) copyFor(t *api.Task, m mount, n *api.Node) *nodeCopy {
	return rs.appeared(rs.get(m.name), n, expand(t, m.source, TemplateNode(n)))
}

// appeared is ensureCopy for a volume that a node has now. One that a restored state does not know may be of any age.
func (rs *recordSet) appeared(r *record, n *api.Node, name string) *nodeCopy {
	c := copyOn(r, n.GetId())
	if c == nil {
		c = ensureCopy(r, n.GetId(), model.NodeName(n), name)
		c.Seeded = !Awaited(rs.s, n.GetId()) && rs.onlyExtraReplicasOn(c)
	}
	return c
}

// compare records the ID of a volume on the node, and returns why the task must wait. A volume without an ID is not on the
// node's disk.
func (c *claim) compare(m mount, id string) (wait string) {
	r, here := c.get(m.name), c.copyFor(c.task, m, c.node)
	if here.GetId() != "" && here.GetId() != id {
		consumers := slices.DeleteFunc(consumersOn(r, here.GetNodeId()), func(u *consumer) bool { return !c.misses(u) })
		if u := first(consumers, (*consumer).GetProtected); u != nil {
			here.Lost = true
			if volumespec.OptsOutOfStay(c.service.GetSpec().GetAnnotations()) {
				return ""
			}
			return fmt.Sprintf("volume %s on node %s was deleted or replaced, so the task does not start: `skep explain %s` says what to do",
				here.GetName(), here.GetHostname(), u.GetService())
		}
		for _, u := range consumers {
			leave(u, here, c.now, true)
		}
		c.forgetFormerWriters(r, here)
	}
	here.Id, here.Lost, here.External = id, false, id == "" && (!isPin(m.name) || c.isOnNetwork)
	return ""
}

// forgetFormerWriters removes the former writers of a copy that was replaced, so that they do not keep the home there.
// Without a writer, whatever is there now counts as found, as it does in a report.
func (c *claim) forgetFormerWriters(r *record, replaced *nodeCopy) {
	for _, u := range consumersOn(r, replaced.GetNodeId()) {
		if writes(u) && c.isFormer(u) && u.GetHold() == nil {
			removeConsumer(r, u)
		}
	}
	replaced.Found = replaced.GetFound() || !written(r, replaced)
	c.settleHome(r)
	c.foundReplaced = true
}

// misses reports whether a consumer has lost data if its copy was replaced. Removing a service and its volume is the
// usual way to reset it, unless the service is created again and labels protect the data.
func (rs *recordSet) misses(u *consumer) bool {
	if !writes(u) || rs.isFormer(u) {
		return false
	}
	recreated := Service(rs.s, u).GetId() != u.GetServiceId()
	return !recreated || u.GetStay() || u.GetGuarded()
}

// bind binds the task's slot to the node's copy, unless it has another. Observe then does so once the task runs.
func (c *claim) bind(m mount) {
	u := c.ensureConsumer(slotOfTask(c.task), m)
	belongTo(u.consumer, c.service)
	hasNoCopy := u.current() == nil || u.current().GetExternal()
	joinsHome := m.shared() && homeOf(u.record) != nil // locate has found no data of its own elsewhere
	rebinds := hasNoCopy || joinsHome || !keepsCopy(u.consumer)
	if rebinds && u.GetNodeId() != c.node.GetId() {
		u.After = c.task.GetMeta().GetCreatedAt()
	}
	u.ReadOnly = u.GetReadOnly() && m.readOnly
	c.refresh(u.record, u.consumer)
	if rebinds || u.GetNodeId() == c.node.GetId() {
		c.bindStarted(u.consumer, copyOn(u.record, c.node.GetId()))
		c.offerHome(u)
	}
}

// belongTo associates a consumer with the service that has its name now.
func belongTo(u *consumer, s *api.Service) {
	if u.GetServiceId() != s.GetId() {
		u.ServiceId, u.After = s.GetId(), nil
	}
}

// evict stops a task, which is then replaced whatever its restart policy says.
func evict(tx *store.Tx, t *api.Task) error {
	t = model.Clone(t)
	t.DesiredState = api.TaskState_SHUTDOWN
	model.SetTaskLabel(t, workload.EvictedLabel, "true")
	return tx.Update(t)
}
