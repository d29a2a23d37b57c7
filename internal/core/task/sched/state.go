package sched

import (
	"cmp"
	"iter"
	"slices"
	"time"

	"github.com/tidwall/btree"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/network/netpolicy"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/storage/clustervol"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/task/affinity"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// State is the scheduler's view of the cluster. Create it with New. It is not safe for concurrent use.
type State struct {
	nodes map[string]*node
	// order holds the nodes by load, so that the least loaded is found at once.
	order *btree.BTreeG[*node]
	// known holds the tasks that hold resources or are pending, as last observed or decided.
	known map[string]*api.Task
	// waiting holds tasks without a node by group; preassigned those with one, by node.
	waiting     map[revision]map[string]*api.Task
	pipes       map[revision]pipeline // of unschedulable groups; the tasks of a group share one spec
	preassigned map[string]map[string]*api.Task
	// obsolete holds pending tasks that are no longer desired.
	obsolete map[string]*api.Task
	// The fresh fields mark what to retry: groups, the preassigned tasks of nodes, or all pending tasks.
	freshGroups map[revision]bool
	freshNodes  map[string]bool
	freshAll    bool
	// freed holds the nodes that have gained capacity, or a task that others follow, since the last rejection. A pending
	// group is retried if it fits on one of them.
	freed map[string]bool
	// spread holds a histogram of active tasks per node for each service that has any.
	spread map[string]*tally
	// homes holds the newest task that has run in each slot, where its node may keep its data.
	homes map[slot]*api.Task
	// onOutdated holds the tasks that have started on outdated nodes, by ID.
	onOutdated map[serviceOnNode]map[string]*api.Task
	// locate says where a task has its data; nil if the swarm has no records of that.
	locate func(*api.Task) volumes.Location
	// mounting holds the tasks that hold resources, by the local volumes and directories that they mount.
	mounting map[string]map[string]*api.Task
	// reserved holds the IDs of the stand-ins of Reserve.
	reserved []string
	// absent holds when tasks began to wait for each node that is down or not in the swarm. wake is when the first
	// such wait times out.
	absent map[string]time.Time
	wake   time.Time
	// pool holds the cluster volumes and the tasks that have them.
	pool *clustervol.Pool
	// rules are the swarm's admission rules.
	rules admissionrules.Set
	// defaults are the default security options for containers.
	defaults containeropt.Defaults
	// keptImages are the sorted digests of the images that are in no registry.
	keptImages []string
	// closed holds the IDs of the closed networks, and egress the egress rules.
	closed   []string
	egress   netpolicy.Rules
	affinity affinity.Rules
	// untrusted returns why an image must not run, or "" if it may. It is nil if all images may run.
	untrusted func(service, image string) string
}

// New makes the State of a cluster with these nodes and tasks.
func New(nodes iter.Seq[*api.Node], tasks iter.Seq[*api.Task]) *State {
	s := &State{
		nodes: make(map[string]*node),
		order: btree.NewBTreeGOptions(func(a, b *node) bool {
			return cmp.Or(cmp.Compare(a.total, b.total), cmp.Compare(a.GetId(), b.GetId())) < 0
		}, btree.Options{NoLocks: true}),
		known:       make(map[string]*api.Task),
		waiting:     make(map[revision]map[string]*api.Task),
		pipes:       make(map[revision]pipeline),
		preassigned: make(map[string]map[string]*api.Task),
		obsolete:    make(map[string]*api.Task),
		freshGroups: make(map[revision]bool),
		freshNodes:  make(map[string]bool),
		freed:       make(map[string]bool),
		spread:      make(map[string]*tally),
		homes:       make(map[slot]*api.Task),
		onOutdated:  make(map[serviceOnNode]map[string]*api.Task),
		mounting:    make(map[string]map[string]*api.Task),
		absent:      make(map[string]time.Time),
	}
	s.pool = clustervol.NewPool(func(id string) *api.Node {
		if n := s.nodes[id]; n != nil {
			return n.Node
		}
		return nil
	})
	for n := range nodes {
		s.setNode(n)
	}
	for t := range tasks {
		s.setTask(t)
	}
	return s
}

// Apply updates the State with a store event.
func (s *State) Apply(e model.Event) {
	switch o := cmp.Or[any](objectOf(e.New), objectOf(e.Old)).(type) {
	case *api.Node:
		if e.Kind == model.Remove {
			s.removeNode(o.GetId())
			return
		}
		s.setNode(o)
	case *api.Task:
		if e.Kind == model.Remove {
			s.forget(o.GetId())
			s.forgetHome(o)
			s.forgetOutdated(o)
			return
		}
		s.setTask(o)
	case *api.Volume:
		updated, _ := e.New.(*api.Volume)
		s.pool.SetVolume(o.GetId(), updated)
		s.tryAll()
	}
}

// objectOf avoids a typed nil.
func objectOf(o model.Object) any {
	if o == nil {
		return nil
	}
	return o
}

// setNode adds or updates a node from its stored record.
func (s *State) setNode(stored *api.Node) {
	description := relevant(stored)
	if stored.GetStatus().GetState() != api.NodeStatus_DOWN {
		delete(s.absent, stored.GetId())
	}
	n := s.nodes[description.GetId()]
	if n == nil {
		n = newNode(description)
		s.nodes[description.GetId()] = n
		for id, t := range s.known { // tasks that were observed before their node
			if t.GetNodeId() == description.GetId() && model.HoldsResources(t) {
				n.tasks[id] = t
			}
		}
		n.reset(description)
		for service := range n.byService {
			s.tally(service, 0, n.byService[service])
		}
		s.order.Set(n)
		s.freshAll = true
		s.freshNodes[description.GetId()] = true
		return
	}
	if !proto.Equal(n.Node, description) { // tasks that waited may fit by now
		s.freshAll = true
		s.freshNodes[description.GetId()] = true
	}
	s.change(n, func() { n.reset(description) })
}

// relevant returns a copy of a node with only the fields that scheduling depends on. Filters see nothing else, and
// pending tasks are retried when any of these fields changes. If a filter needs another field, add it here.
func relevant(n *api.Node) *api.Node {
	status := &api.NodeStatus{State: n.GetStatus().GetState(), Addr: n.GetStatus().GetAddr()}
	if nodespec.LeasesExpired(n) {
		reason.SetMessage(status, "", reason.New(reason.LeasesExpired))
	}
	return &api.Node{
		Id:   n.GetId(),
		Role: n.GetRole(),
		Spec: &api.NodeSpec{
			Annotations:  &api.Annotations{Labels: n.GetSpec().GetAnnotations().GetLabels()},
			Availability: n.GetSpec().GetAvailability(),
		},
		Status:      status,
		Description: n.GetDescription(),
	}
}

func (s *State) removeNode(id string) {
	n := s.nodes[id]
	if n == nil {
		return
	}
	s.order.Delete(n)
	for service, count := range n.byService {
		s.tally(service, count, 0)
	}
	delete(s.nodes, id)
	delete(s.absent, id)
	s.freshAll = true // the error messages of pending tasks count this node
}

// change edits a node and updates its position in the load order.
func (s *State) change(n *node, edit func()) {
	s.order.Delete(n)
	for service, count := range n.byService {
		s.tally(service, count, 0)
	}
	edit()
	for service, count := range n.byService {
		s.tally(service, 0, count)
	}
	s.order.Set(n)
}

// tally is a histogram of a service's active tasks per node.
type tally struct {
	nodes int         // with at least one
	by    map[int]int // maps a task count, at least 1, to the number of nodes with that count
}

// tally notes that a node has a new number of active tasks of a service.
func (s *State) tally(service string, old, now int) {
	t := s.spread[service]
	if t == nil {
		t = &tally{by: make(map[int]int)}
		s.spread[service] = t
	}
	if old > 0 {
		t.nodes--
		t.by[old]--
		if t.by[old] == 0 {
			delete(t.by, old)
		}
	}
	if now > 0 {
		t.nodes++
		t.by[now]++
	}
	if t.nodes == 0 {
		delete(s.spread, service)
	}
}

// fewest returns the smallest number of active tasks of a service that any node has.
func (s *State) fewest(service string) int {
	t := s.spread[service]
	if t == nil || t.nodes < len(s.nodes) {
		return 0
	}
	fewest := 1
	for t.by[fewest] == 0 && fewest < len(s.known) {
		fewest++
	}
	return fewest
}

// count adds a task to a node (sign 1) or removes it (sign -1).
func (s *State) count(n *node, t *api.Task, sign int) {
	moves := active(t)
	service := t.GetServiceId()
	had := n.byService[service]
	if moves {
		s.order.Delete(n)
	}
	n.count(t, sign)
	if moves {
		s.order.Set(n)
		s.tally(service, had, n.byService[service])
	}
	if sign > 0 {
		n.tasks[t.GetId()] = t
	} else {
		delete(n.tasks, t.GetId())
	}
}

// revisionOf returns the group of a task; one without service is a group of its own.
func revisionOf(t *api.Task) revision {
	if t.GetServiceId() == "" {
		return revision{service: "\x00" + t.GetId()}
	}
	return revision{t.GetServiceId(), t.GetSpecVersion().GetIndex()}
}

func (s *State) setTask(t *api.Task) {
	id := t.GetId()
	s.noteHome(t)
	s.noteOutdated(t)
	old := s.known[id]
	if old != nil && model.HoldsResources(old) && model.HoldsResources(t) && sameHold(old, t) {
		s.known[id] = t
		s.pool.AddTask(t)
		if n := s.nodes[t.GetNodeId()]; n != nil {
			n.tasks[id] = t
		}
		return
	}
	s.forget(id)
	switch state := t.GetStatus().GetState(); {
	case model.HoldsResources(t):
		s.known[id] = t
		s.pool.AddTask(t)
		s.noteMounts(t, true)
		if n := s.nodes[t.GetNodeId()]; n != nil {
			s.count(n, t, 1)
			if s.affinity[t.GetServiceId()].Followed {
				s.freed[n.GetId()] = true
			}
		}
	case state == api.TaskState_PENDING && !active(t):
		if t.GetDesiredState() < api.TaskState_REMOVE { // the others are deleted soon
			s.known[id] = t
			s.obsolete[id] = t
		}
	case state == api.TaskState_PENDING && t.GetNodeId() != "":
		s.known[id] = t
		add(s.preassigned, t.GetNodeId(), t)
		if old == nil || model.HoldsResources(old) || t.GetStatus().GetErr() == "" {
			s.freshNodes[t.GetNodeId()] = true
		}
	case state == api.TaskState_PENDING:
		s.known[id] = t
		add(s.waiting, revisionOf(t), t)
		if old == nil || model.HoldsResources(old) || t.GetStatus().GetErr() == "" {
			s.freshGroups[revisionOf(t)] = true
		}
	case state == api.TaskState_FAILED || state == api.TaskState_REJECTED:
		if n := s.nodes[t.GetNodeId()]; n != nil {
			n.fail(revisionOf(t), failure{id, model.StatusTime(t), workload.RejectedByNode(t)})
		}
	}
}

// sameHold reports whether two versions of a task are equivalent for resource accounting.
func sameHold(a, b *api.Task) bool {
	return a.GetNodeId() == b.GetNodeId() && active(a) == active(b) && a.GetServiceId() == b.GetServiceId() &&
		sameResources(a, b) && workload.Inactive(a) == workload.Inactive(b)
}

func add[K comparable](index map[K]map[string]*api.Task, key K, t *api.Task) {
	if index[key] == nil {
		index[key] = make(map[string]*api.Task)
	}
	index[key][t.GetId()] = t
}

func drop[K comparable](index map[K]map[string]*api.Task, key K, id string) {
	delete(index[key], id)
	if len(index[key]) == 0 {
		delete(index, key)
	}
}

// forget removes a task from the State and releases its resources.
func (s *State) forget(id string) {
	t := s.known[id]
	if t == nil {
		return
	}
	delete(s.known, id)
	delete(s.obsolete, id)
	drop(s.preassigned, t.GetNodeId(), id)
	drop(s.waiting, revisionOf(t), id)
	if !model.HoldsResources(t) {
		return
	}
	s.noteMounts(t, false)
	if len(t.GetVolumes()) > 0 { // they are free for tasks on any node
		s.pool.RemoveTask(t)
		s.tryAll()
	}
	if n := s.nodes[t.GetNodeId()]; n != nil {
		s.count(n, t, -1)
		s.freed[n.GetId()] = true
		if len(s.preassigned[t.GetNodeId()]) > 0 {
			s.freshNodes[t.GetNodeId()] = true
		}
	}
}

// Pending reports whether there is something that Schedule should look at.
func (s *State) Pending() bool {
	return len(s.obsolete) > 0 || len(s.freshNodes) > 0 || len(s.freshGroups) > 0 ||
		len(s.waiting) > 0 && (s.freshAll || len(s.freed) > 0)
}

// groups returns the groups to retry, in order, and clears the marks.
func (s *State) groups() []revision {
	var list []revision
	for r := range s.waiting {
		if s.freshAll || s.freshGroups[r] || s.fitsFreed(r) {
			list = append(list, r)
		}
	}
	for r := range s.pipes {
		if s.waiting[r] == nil {
			delete(s.pipes, r)
		}
	}
	clear(s.freshGroups)
	clear(s.freed)
	s.freshAll = false
	slices.SortFunc(list, func(a, b revision) int {
		return cmp.Or(cmp.Compare(a.service, b.service), cmp.Compare(a.version, b.version))
	})
	return list
}

// fitsFreed reports whether a task of a group fits on a node that has gained capacity.
func (s *State) fitsFreed(r revision) bool {
	pipe := s.pipes[r]
	for id := range s.freed {
		if n := s.nodes[id]; n != nil && pipe != nil && pipe.refusedBy(n) < 0 {
			return true
		}
	}
	return false
}
