package volumes

import (
	"cmp"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/constraint"
)

// This file combines the copies that a task must use into its location.

// Location says where a task has its data. The zero value means that any node will do.
type Location struct {
	// Held is set while a transfer, a recovery or a backup keeps the task from starting, and Undecided while a user must
	// choose a copy. Each says why.
	Held, Undecided string
	// Question has the details of Undecided, and is nil without that.
	Question *Question
	// NodeID and Hostname name the node that has the data of Volume, which is "" for a pinned slot.
	NodeID, Hostname, Volume string
	// Required is set if the task waits for that node, and never starts on a node in Avoid.
	Required bool
	// Avoid are the IDs of the nodes that have other data under the name of one of the task's volumes.
	Avoid []string
	// Shared are the volumes and directories that the task should have in common with the tasks of other services.
	Shared []string
	// WithReplicas is set if it should have one of them in common with the other replicas of its service too.
	WithReplicas bool
	// Known is set if the swarm has a record of one of the task's volumes.
	Known bool
	// Peers returns the peers of a task whose volumes are all new. It is nil for other tasks.
	Peers func() Peers
}

// excludes reports whether the task must run on another node.
func (at Location) excludes(nodeID string) bool {
	return at.Required && at.NodeID != "" && at.NodeID != nodeID
}

// Locate returns where a task of a service has its data.
func Locate(s *store.Snapshot, t *api.Task) (at Location) {
	if volumespec.HasNodeVolume(t.GetSpec()) || MayBePinned(t) {
		at = open(s).locate(s.Whole().Service(t.GetServiceId()).GetSpec(), t)
	}
	nodeID := t.GetNodeId()
	if nodeID == "" && at.Required {
		nodeID = at.NodeID
	}
	at.Held = cmp.Or(AwaitedRestore(s, t, nodeID), at.Held)
	return at
}

// Locator returns Locate for one snapshot.
func Locator(s *store.Snapshot) func(*api.Task) Location {
	return func(t *api.Task) Location { return Locate(s, t) }
}

// Undecided returns why the next task of a slot waits for a user to choose a copy, or "".
func Undecided(s *store.Snapshot, slot Slot) string {
	return Locate(s, standIn(Service(s, slot), slot.GetSlot())).Undecided
}

// query is one call of locate.
type query struct {
	*recordSet

	spec *api.ServiceSpec
	task *api.Task
	slot *skepv1.Slot
	// protected is set if the service itself waits for its data, and optsOut if it never does.
	protected, optsOut bool
}

func (rs *recordSet) query(spec *api.ServiceSpec, t *api.Task) *query {
	return &query{rs, spec, t, slotOfTask(t), Protects(rs.s, spec), volumespec.OptsOutOfStay(spec.GetAnnotations())}
}

func (rs *recordSet) locate(spec *api.ServiceSpec, t *api.Task) (at Location) {
	if spec == nil || global(spec) {
		return at
	}
	q := rs.query(spec, t)
	uses := rs.uses(q.slot)
	for _, u := range uses {
		at.Held = cmp.Or(at.Held, u.GetHold().GetText())
	}
	var best choice
	for _, m := range labeledMounts(spec, t) {
		r := rs.get(m.name)
		c := q.choose(r, m)
		at.Held, at.Question = cmp.Or(at.Held, c.held), cmp.Or(at.Question, c.undecided, q.conflict(best, c))
		if c.weight() > best.weight() {
			best = c
		}
		if mayHaveHome(r) && !q.isExtra(m) {
			at.Shared, at.Avoid = append(at.Shared, m.name), append(at.Avoid, q.avoid(r, c.copy)...)
			at.WithReplicas = at.WithReplicas || q.keepsReplicasTogether(m)
		}
		at.Avoid = append(at.Avoid, supersededNodes(r)...)
		at.Known = at.Known || q.knows(r)
	}
	if best.copy == nil && q.staysWithUnmounted(uses) {
		best = choice{copy: inUse(uses)[0].current(), required: true}
	}
	at.Undecided = at.Question.String()
	at.NodeID, at.Hostname, at.Volume = best.copy.GetNodeId(), best.copy.GetHostname(), best.copy.GetName()
	at.Required = best.required || best.copy == nil && q.protected
	at.Known = at.Known || best.copy != nil
	at.Shared = append(at.Shared, q.directories()...)
	if best.copy == nil && len(at.Shared) > 0 {
		at.Peers = func() Peers { return q.peers(at.Shared) }
	}
	return at
}

// knows reports whether a record is not empty, and has the task's slot or room for it.
func (q *query) knows(r *record) bool {
	hasRoom := consumerOf(r, q.slot) != nil || len(r.GetUsers()) < maxConsumers
	return hasRoom && !isEmpty(r)
}

// staysWithUnmounted reports whether volumespec.StayLabel pins the slot to the node of volumes that it no longer mounts.
func (q *query) staysWithUnmounted(uses []use) bool {
	return volumespec.Stays(q.spec.GetAnnotations()) && len(uses) > 0 && inUse(uses)[0].GetUnmounted()
}

// weight orders the choices for the volumes of one task by which decides its node.
func (c choice) weight() (n int) {
	for _, counts := range []bool{c.required, !c.readOnly, c.own, true} {
		n *= 2
		if counts && c.copy != nil {
			n++
		}
	}
	return n
}

// isLaterReplica reports whether a slot is not the first of a service with several replicas.
func (rs *recordSet) isLaterReplica(spec *api.ServiceSpec, slot Slot) bool {
	return spec.GetReplicated() != nil && several(spec) && rs.position(slot) > 1
}

// keepsReplicasTogether reports whether the task's service has several replicas, which all use one copy of a volume. Those
// that only read need the same copy only if something writes to it.
func (q *query) keepsReplicasTogether(m mount) bool {
	hasReplicas := q.spec.GetReplicated() != nil && several(q.spec)
	if !hasReplicas || m.perSlot() || replicasSeparate(q.spec, m) {
		return false
	}
	return m.shared() || homeOf(q.get(m.name)) != nil || q.expectsWriter(m.name)
}

// isExtra reports whether the task is an extra replica, which does not go to the home of a volume.
func (q *query) isExtra(m mount) bool {
	return q.isLaterReplica(q.spec, q.slot) && !m.perSlot() && !q.keepsReplicasTogether(m)
}

// eligible reports whether the constraints of the service and its team allow the node of a copy, as far as that is known.
func (q *query) eligible(c *nodeCopy) bool {
	constraints, _ := teams.Constraints(q.s, &api.ServiceSpec{Annotations: q.spec.GetAnnotations(), Task: q.task.GetSpec()}) // they are valid
	n := q.s.Node(c.GetNodeId())
	return n == nil || constraint.MatchAll(constraints, n)
}

// avoid returns the nodes of the former copies of a volume. A task that does not wait also avoids those of other services.
func (q *query) avoid(r *record, chosen *nodeCopy) (nodes []string) {
	for _, c := range r.GetCopies() {
		if c == chosen || c.GetFound() || !hasData(c) {
			continue
		}
		foreign := !q.protected && !anyOn(r, c, q.isSibling)
		former := !anyOn(r, c, func(u *consumer) bool { return writes(u) && !q.isRemovedSlot(u) })
		if foreign || former {
			nodes = append(nodes, c.GetNodeId())
		}
	}
	return nodes
}

// Eligible reports whether the constraints of a slot's service and its team allow a node.
func Eligible(s *store.Snapshot, slot Slot, nodeID string) bool {
	service := Service(s.Whole(), slot)
	return service == nil || open(s).query(service.GetSpec(), standIn(service, slot.GetSlot())).eligible(&nodeCopy{NodeId: nodeID})
}

// isSibling reports whether a consumer belongs to the task's service.
func (q *query) isSibling(u *consumer) bool { return sameService(u, q.slot) }

// Followers returns the first slots of the services that have not started on some volumes of a node, and would go there
// for them.
func Followers(s *store.Snapshot, nodeID string, names []string) (slots []*skepv1.Slot) {
	rs := open(s)
	for service := range rs.s.Services() {
		t := standIn(service, firstSlot(s, service.GetSpec()))
		if !slices.ContainsFunc(Shared(t), func(name string) bool {
			return slices.Contains(names, name) && consumerOf(rs.get(name), slotOfTask(t)).GetNodeId() != nodeID
		}) {
			continue
		}
		if at := rs.locate(service.GetSpec(), t); at.NodeID == nodeID && slices.Contains(names, at.Volume) {
			slots = append(slots, slotOfTask(t))
		}
	}
	return slots
}
