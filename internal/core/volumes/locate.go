package volumes

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/docker/go-units"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/constraint"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/teams"
)

// This file decides which copies a task must use.

// Location says where a task has its data. The zero value means that any node will do.
type Location struct {
	// Held is set while a transfer or a backup keeps the task from starting, and Undecided while a user must choose a copy.
	// Each says why.
	Held, Undecided string
	// NodeID and Hostname name the node that has the data of Volume, which is "" for a pinned slot.
	NodeID, Hostname, Volume string
	// Required is set if the task waits for that node, and never starts on a node in Avoid.
	Required bool
	// Avoid are the IDs of the nodes that have other data under the name of one of the task's volumes.
	Avoid []string
	// Shared are the volumes and directories that the task should have in common with the tasks of other services.
	Shared []string
	// Known is set if the swarm has a record of one of the task's volumes.
	Known bool
	// Peers returns the peers of a task whose volumes are all new. It is nil for other tasks.
	Peers func() Peers
}

// Locate returns where a task of a service has its data.
func Locate(s *store.Snapshot, t *api.Task) Location {
	if !model.HasNodeVolume(t.GetSpec()) && !model.Stays(t.GetServiceAnnotations()) {
		return Location{}
	}
	return open(s).locate(s.Whole().Service(t.GetServiceId()).GetSpec(), t)
}

// Locator returns Locate for one snapshot.
func Locator(s *store.Snapshot) func(*api.Task) Location {
	return func(t *api.Task) Location { return Locate(s, t) }
}

// query is one call of locate.
type query struct {
	*book

	spec *api.ServiceSpec
	task *api.Task
	slot *skepv1.Slot
	// protected is set if the service itself waits for its data, and optsOut if it never does.
	protected, optsOut bool
}

// choice is the result for one volume.
type choice struct {
	mount

	copy            *nodeCopy
	own, required   bool
	held, undecided string
}

func (b *book) locate(spec *api.ServiceSpec, t *api.Task) (at Location) {
	if spec == nil || global(spec) {
		return at
	}
	q := &query{b, spec, t, slotOfTask(t), Protects(b.s, spec), model.OptsOutOfStay(spec.GetAnnotations())}
	uses := b.uses(q.slot)
	for _, u := range uses {
		at.Held = cmp.Or(at.Held, u.GetHold().GetText())
	}
	var best choice
	for _, m := range mountsOf(t) {
		r := b.get(m.name)
		c := q.choose(r, m)
		at.Held, at.Undecided = cmp.Or(at.Held, c.held), cmp.Or(at.Undecided, c.undecided, q.conflict(best, c))
		if c.rank() > best.rank() {
			best = c
		}
		if !isPin(m.name) && !m.perNode() && !q.further(m) {
			at.Shared, at.Avoid = append(at.Shared, m.name), append(at.Avoid, q.avoid(r, c.copy)...)
		}
		at.Known = at.Known || len(r.GetUsers())+len(r.GetCopies()) > 0 && (userOf(r, q.slot) != nil || len(r.GetUsers()) < maxUsers)
	}
	if best.copy == nil && model.Stays(spec.GetAnnotations()) && len(uses) > 0 && inUse(uses)[0].GetUnmounted() {
		best = choice{copy: inUse(uses)[0].current(), required: true} // the label pins the slot also if it has other volumes now
	}
	at.NodeID, at.Hostname, at.Volume = best.copy.GetNodeId(), best.copy.GetHostname(), best.copy.GetName()
	at.Required, at.Known = best.required || best.copy == nil && q.protected, at.Known || best.copy != nil
	if at.Shared = append(at.Shared, q.directories()...); best.copy == nil && len(at.Shared) > 0 {
		at.Peers = func() Peers { return q.peers(at.Shared) }
	}
	return at
}

// Undecided returns why the next task of a slot waits for a user to choose a copy, or "".
func Undecided(s *store.Snapshot, slot Slot) string {
	return Locate(s, standIn(Service(s, slot), slot.GetSlot())).Undecided
}

// Doubt returns why the data that a restored state names for a protected slot may be outdated, or "".
func Doubt(s *store.Snapshot, slot Slot) string {
	q := &query{book: open(s), slot: SlotOf(slot)}
	for _, u := range q.uses(slot) {
		if u.GetUnconfirmed() && u.GetProtected() && u.current() != nil {
			if why := q.doubt(u.record, u.current()); why != "" {
				return why
			}
		}
	}
	return ""
}

// rank orders the choices of a task by which decides its node.
func (c choice) rank() (n int) {
	for _, counts := range []bool{c.required, !c.readOnly, c.own, true} {
		if n *= 2; counts && c.copy != nil {
			n++
		}
	}
	return n
}

// conflict describes two choices that need different nodes.
func (q *query) conflict(a, b choice) string {
	if a.copy == nil || b.copy == nil || !a.required || !b.required || a.copy.GetNodeId() == b.copy.GetNodeId() {
		return ""
	}
	if a.own && !b.own || isPin(a.name) {
		a, b = b, a
	}
	return fmt.Sprintf("volume %s is on node %s, but its other data is on node %s: bring them together with "+
		"`skep volume move %[1]s --to %[3]s`, or use what one node has with `skep volume assign %s NODE`",
		a.copy.GetName(), a.copy.GetHostname(), b.copy.GetHostname(), SlotName(q.slot))
}

// further reports whether the task is a further replica, which does not share the copy of the first.
func (q *query) further(m mount) bool {
	return q.position(q.slot) > 1 && q.spec.GetReplicated() != nil && several(q.spec) && !m.perSlot()
}

// eligible reports whether the constraints of the service and its team allow the node of a copy, as far as that is known.
func (q *query) eligible(c *nodeCopy) bool {
	constraints, _ := teams.Constraints(q.s, &api.ServiceSpec{Annotations: q.spec.GetAnnotations(), Task: q.task.GetSpec()}) // they are valid
	n := q.s.Node(c.GetNodeId())
	return n == nil || constraint.MatchAll(constraints, n)
}

// choose applies the rules of docs/decisions/volume-records.md to one volume.
func (q *query) choose(r *record, m mount) choice {
	u := userOf(r, q.slot)
	own, released := copyOn(r, u.GetNodeId()), u != nil && u.GetNodeId() == "" && !u.GetUnconfirmed()
	switch {
	case own.GetExternal() && !model.Stays(q.spec.GetAnnotations()):
		return choice{}
	case own != nil && (writes(u) || u.GetAssigned() || q.further(m)):
		return q.take(r, m, u)
	case isPin(m.name):
		return q.choosePin(m, released)
	case m.perNode():
		return choice{}
	}
	if restoring := first(r.GetUsers(), func(o *user) bool { return o.GetNodeId() == "" && o.GetHold() != nil }); restoring != nil {
		return choice{held: restoring.GetHold().GetText()}
	}
	source := q.source(r, m)
	switch c := copyOn(r, source.GetNodeId()); {
	case released && (c == nil || unavailable(q.s.Node(c.GetNodeId())) || q.removedSlot(source)):
		return choice{}
	case released:
		return choice{mount: m, copy: c, held: source.GetHold().GetText()}
	case c != nil && (q.eligible(c) || !q.separates(r, m, source)):
		taken := q.take(r, m, source)
		if q.protected && !q.further(m) && (!source.GetProtected() || q.furtherUser(source)) { // that one has not waited for any data
			taken.undecided = cmp.Or(taken.undecided, q.rivals(r, m, c))
		}
		return taken
	case q.further(m):
		return choice{}
	case own != nil && hasData(own) && !written(r, own):
		taken := q.take(r, m, u)
		if q.protected && !m.readOnly { // its first write makes this copy the current one
			taken.undecided = cmp.Or(taken.undecided, q.rivals(r, m, own))
		}
		return taken
	default:
		return q.adopt(r, m)
	}
}

// source returns the writer whose copy a task without one of its own goes to, or nil.
func (q *query) source(r *record, m mount) (best *user) {
	most := noSource
	for _, u := range r.GetUsers() {
		if !writes(u) || u.GetNodeId() == "" || copyOn(r, u.GetNodeId()).GetExternal() {
			continue
		}
		n := q.precedence(u, m)
		if n > most || n == most && n == formerSource && u.GetAfter().AsTime().After(best.GetAfter().AsTime()) {
			best, most = u, n
		}
	}
	return best
}

// The kinds of writers whose copies a task may go to, from the least to the most preferred.
const (
	noSource = iota
	furtherSource
	jobSource
	formerSource // its service was removed, or no longer mounts the volume
	serviceSource
	protectedSource // a service that cannot have started empty
	commandSource   // the task is one of its one-off commands
)

// precedence returns the kind of source that a writer is for the task.
func (q *query) precedence(u *user, m mount) int {
	former := Service(q.s, u) == nil || u.GetUnmounted()
	switch sibling := sameService(u, q.slot) && q.spec.GetReplicated() != nil && several(q.spec); {
	case sibling, q.further(m) && (!former || q.position(u) != q.position(q.slot)):
		return noSource
	case q.further(m):
		return formerSource
	case q.furtherUser(u):
		return furtherSource
	case strings.EqualFold(u.GetService(), model.OneOffOf(q.spec.GetAnnotations())):
		return commandSource
	case q.jobUser(u):
		return jobSource
	case former:
		return formerSource
	case u.GetProtected() && q.eligible(&nodeCopy{NodeId: u.GetNodeId()}):
		return protectedSource
	default:
		return serviceSource
	}
}

// furtherUser reports whether a user is a further replica of its service, or a slot that scaling has removed.
func (b *book) furtherUser(u *user) bool {
	spec := Service(b.s, u).GetSpec()
	return b.position(u) > 1 && !(mount{source: u.GetSource()}).perSlot() && !model.IsJob(spec) &&
		(several(spec) || len(Wanted(b.s, u)) == 0)
}

// jobUser reports whether a user is a job, even a removed one.
func (b *book) jobUser(u *user) bool {
	return u.GetSlot() == 0 || model.IsJob(Service(b.s, u).GetSpec())
}

// protectedWriter reports whether a user has written as the first replica of a protected service, even a removed one.
func (b *book) protectedWriter(u *user) bool {
	return writes(u) && u.GetProtected() && !b.jobUser(u) && !b.furtherUser(u)
}

// removedSlot reports whether a user is a further replica that scaling has removed.
func (b *book) removedSlot(u *user) bool { return b.furtherUser(u) && len(Wanted(b.s, u)) == 0 }

// independent reports whether a user is a writer in an existing service that is not a job. Other users only go where such
// a one has its data.
func (b *book) independent(u *user) bool {
	return writes(u) && !u.GetUnmounted() && Service(b.s, u).GetSpec().GetReplicated() != nil
}

// owns reports whether a user decides where a volume is: it is independent, and not a further replica.
func (b *book) owns(u *user) bool { return b.independent(u) && !b.furtherUser(u) }

// tasksOn returns the wanted tasks on the node of a copy that mount it, including global ones.
func (b *book) tasksOn(c *nodeCopy) []*api.Task {
	return slices.DeleteFunc(slices.Collect(b.s.TasksByNode(c.GetNodeId())), func(t *api.Task) bool {
		return !wanted(t) || !mounts(t, mount{name: c.GetName()})
	})
}

// separates reports whether a task whose constraints exclude the copy of source does without it. Two services that are
// kept apart each write their own data, and a reader may have been given some.
func (q *query) separates(r *record, m mount, source *user) bool {
	if m.readOnly {
		return len(q.candidates(r)) > 0 && !q.take(r, m, source).required
	}
	return q.spec.GetReplicated() != nil && q.independent(source)
}

// take chooses the copy of a user.
func (q *query) take(r *record, m mount, u *user) choice {
	c := choice{mount: m, copy: copyOn(r, u.GetNodeId()), own: sameSlot(u, q.slot)}
	shared := slices.ContainsFunc(usersOn(r, u.GetNodeId()), func(o *user) bool {
		return writes(o) && o.GetProtected() && !sameService(o, q.slot)
	})
	c.required = q.protected || !q.optsOut && shared && !q.further(m) || model.OneOffOf(q.spec.GetAnnotations()) != ""
	if userOf(r, q.slot).GetNodeId() != u.GetNodeId() {
		c.held = u.GetHold().GetText()
	}
	if c.required && u.GetUnconfirmed() {
		c.undecided = q.doubt(r, c.copy)
	}
	return c
}

// doubt says why the copy that a restored state names may not be the newest, or returns "".
func (q *query) doubt(r *record, recorded *nodeCopy) string {
	rivals := slices.DeleteFunc(slices.Clone(r.GetCopies()), func(c *nodeCopy) bool {
		return c == recorded || !hasData(c) || written(r, c) && !recorded.GetLost() || q.s.Node(c.GetNodeId()) == nil
	})
	if len(rivals) == 0 {
		return q.awaitReports(r)
	}
	state := "on " + describe(recorded)
	if recorded.GetLost() {
		state = "on node " + recorded.GetHostname() + ", which no longer has it"
	} else if q.s.Node(recorded.GetNodeId()) == nil {
		state = "on a former node named " + recorded.GetHostname()
	}
	return fmt.Sprintf("the restored state has volume %s %s, but there is other data on %s: choose with `skep volume assign %s NODE`",
		r.GetName(), state, describe(rivals...), SlotName(q.slot))
}

// awaitReports names the nodes that may have a copy of which a restored state does not know, or returns "".
func (q *query) awaitReports(r *record) string {
	names := unreported(q.s)
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("volume %s may be on a node that has not reported since the state was restored (%s): bring it back, "+
		"remove it with `docker node rm`, or choose a node with `skep volume assign %s NODE`",
		r.GetName(), strings.Join(names[:min(len(names), maxLeft)], ", "), SlotName(q.slot))
}

// candidates returns the copies that the task could adopt.
func (q *query) candidates(r *record) []*nodeCopy {
	return slices.DeleteFunc(slices.Clone(r.GetCopies()), func(c *nodeCopy) bool {
		return !c.GetFound() || !hasData(c) || !q.eligible(c) || q.createdBySibling(c)
	})
}

// createdBySibling reports whether a copy may be one that another replica is about to claim, with the files of its image.
func (q *query) createdBySibling(c *nodeCopy) bool {
	for t := range q.s.TasksByService(q.task.GetServiceId()) {
		if t.GetNodeId() == c.GetNodeId() && t.GetNodeId() != q.task.GetNodeId() && t.GetSlot() != q.task.GetSlot() && wanted(t) &&
			slices.ContainsFunc(mountsOf(t), func(m mount) bool { return m.name == c.GetName() }) {
			return true
		}
	}
	return false
}

// ofFurtherReplicas reports whether a copy has only the files of the image of the further replicas that mount it.
func (b *book) ofFurtherReplicas(c *nodeCopy) bool { return c.GetSeeded() && b.onlyFurtherOn(c) }

// onlyFurtherOn reports whether further replicas mount a copy, and no other tasks.
func (b *book) onlyFurtherOn(c *nodeCopy) bool {
	tasks := b.tasksOn(c)
	return len(tasks) > 0 && !slices.ContainsFunc(tasks, func(t *api.Task) bool { return b.position(slotOfTask(t)) <= 1 })
}

// adopt chooses among the copies that nodes have only reported.
func (q *query) adopt(r *record, m mount) choice {
	list := q.candidates(r)
	if likely := slices.DeleteFunc(slices.Clone(list), q.ofFurtherReplicas); len(likely) > 0 {
		list = likely
	}
	required := q.protected || model.OneOffOf(q.spec.GetAnnotations()) != "" && len(list) == 1
	switch {
	case len(list) > 1 && q.onEveryNode(m):
		return choice{}
	case len(list) > 1 && required:
		return choice{undecided: q.askToChoose(m, list...)}
	case q.protected && q.awaitReports(r) != "":
		return choice{undecided: q.awaitReports(r)}
	case len(list) != 1:
		return choice{}
	default:
		return choice{mount: m, copy: list[0], required: required}
	}
}

// rivals says why a found or a protected copy may have the data instead of a current one, or returns "".
func (q *query) rivals(r *record, m mount, current *nodeCopy) string {
	list := slices.DeleteFunc(q.candidates(r), func(c *nodeCopy) bool { return c == current || q.ofFurtherReplicas(c) })
	if len(list) > 0 && q.onEveryNode(m) {
		list = nil
	}
	if !m.readOnly && !q.hasProtectedData(r, current) { // a reader chooses again at each start
		for _, c := range r.GetCopies() {
			if q.hasProtectedData(r, c) && q.eligible(c) {
				list = append(list, c)
			}
		}
	}
	if len(list) == 0 {
		return q.awaitReports(r)
	}
	return q.askToChoose(m, append(list, current)...)
}

// hasProtectedData reports whether a copy has the data of a protected writer.
func (b *book) hasProtectedData(r *record, c *nodeCopy) bool {
	return hasData(c) && slices.ContainsFunc(usersOn(r, c.GetNodeId()), b.protectedWriter)
}

func (q *query) askToChoose(m mount, copies ...*nodeCopy) string {
	return fmt.Sprintf("volume %s has data on %s: choose with `skep volume assign %s NODE`, "+
		"or start without it with `skep volume release %[3]s`", m.name, describe(copies...), SlotName(q.slot))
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

// avoid returns the nodes of the former copies of a volume. A task that does not wait also avoids those of other services.
func (q *query) avoid(r *record, chosen *nodeCopy) (nodes []string) {
	for _, c := range r.GetCopies() {
		users := usersOn(r, c.GetNodeId())
		foreign := !q.protected && !slices.ContainsFunc(users, func(u *user) bool { return sameService(u, q.slot) })
		former := !slices.ContainsFunc(users, func(u *user) bool { return writes(u) && !q.removedSlot(u) })
		if c != chosen && !c.GetFound() && hasData(c) && (foreign || former) {
			nodes = append(nodes, c.GetNodeId())
		}
	}
	return nodes
}

// describe names the nodes of copies, with their sizes and last writes as far as they are known.
func describe(copies ...*nodeCopy) string {
	texts := make([]string, len(copies))
	for i, c := range copies {
		if texts[i] = "node " + c.GetHostname(); c.GetWrittenAt() != nil {
			texts[i] += fmt.Sprintf(" (%s, last written %s)", units.HumanSizeWithPrecision(float64(c.GetBytes()), 3),
				c.GetWrittenAt().AsTime().Format(time.RFC3339))
		}
	}
	return strings.Join(texts, " and on ")
}

// Followers returns the first slots of the services that have not started on some volumes of a node, and would go there
// for them.
func Followers(s *store.Snapshot, nodeID string, names []string) (slots []*skepv1.Slot) {
	b := open(s)
	for service := range b.s.Services() {
		t := standIn(service, firstSlot(s, service.GetSpec()))
		if !slices.ContainsFunc(Shared(t), func(name string) bool {
			return slices.Contains(names, name) && userOf(b.get(name), slotOfTask(t)).GetNodeId() != nodeID
		}) {
			continue
		}
		if at := b.locate(service.GetSpec(), t); at.NodeID == nodeID && slices.Contains(names, at.Volume) {
			slots = append(slots, slotOfTask(t))
		}
	}
	return slots
}
