package manager

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/access/claims"
	"github.com/skep-dev/skep/internal/core/access/quotas"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/network/netpolicy"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/release/rollback"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/jobs"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/core/task/responses"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// services is the controller that reconciles services with their tasks, and evicts tasks from nodes.
// All of its state can be rebuilt from the store.
type services struct {
	*Manager
	cursor *replica.Cursor
	// The dirty queues hold the IDs to reconcile: services (including removed ones), nodes,
	// and tasks without a service.
	dirtyServices, dirtyNodes, dirtyLoose *queue
	wakes                                 *agenda
	// globals are the services that want a task on every node.
	globals map[string]bool
	removed *removedServices
	// held holds services whose tasks are waiting for other tasks to end: those of their stack, or of a removed service.
	held map[string]bool
	// unrouted has the tasks for which a decision waits until the nodes route to them, with the IDs of their services.
	unrouted map[string]string
	net      *networking
	// began is when this controller started. seen, nodeSince and drainSince record when tasks and nodes have
	// changed since then, by this leader's own clock.
	began      time.Time
	seen       map[string]orch.Seen
	nodeSince  map[string]time.Time
	drainSince map[string]time.Time
}

// runServices runs the controller.
func (m *Manager) runServices(ctx context.Context) error {
	c := &services{
		Manager: m, cursor: m.state.Follow(),
		began: time.Now(), seen: make(map[string]orch.Seen), nodeSince: make(map[string]time.Time), drainSince: make(map[string]time.Time),
	}
	c.restart()
	for {
		if err := c.pass(ctx); err != nil {
			return fmt.Errorf("reconcile services: %w", err)
		}
		if c.dirtyServices.empty() && c.dirtyNodes.empty() && c.dirtyLoose.empty() && c.net.idle() {
			if err := c.wakes.wait(ctx, c.cursor.Changed(), c.routedChanged); err != nil {
				return err
			}
		} else if err := ctx.Err(); err != nil {
			return err
		}
		events, reset := c.cursor.Drain()
		if reset {
			c.restart()
			continue
		}
		for _, e := range events {
			c.net.note(e, c.cursor.Snapshot())
			c.note(e)
		}
		c.wake()
		c.resumeRouted()
		for _, id := range c.wakes.due(time.Now()) {
			c.mark(id)
		}
	}
}

// restart rebuilds the controller's state and queues every object.
func (c *services) restart() {
	c.dirtyServices, c.dirtyNodes, c.dirtyLoose = newQueue(), newQueue(), newQueue()
	c.wakes, c.unrouted = newAgenda(), make(map[string]string)
	c.globals, c.removed, c.held = make(map[string]bool), newRemovedServices(), make(map[string]bool)
	s := c.cursor.Snapshot()
	c.net = newNetworking(s)
	for service := range s.Services() {
		c.dirtyServices.push(service.GetId())
		if onEveryNode(service) {
			c.globals[service.GetId()] = true
		}
	}
	for t := range s.Tasks() {
		switch {
		case t.GetServiceId() == "":
			c.dirtyLoose.push(t.GetId())
		case s.Service(t.GetServiceId()) == nil:
			c.removed.add(t.GetServiceId(), t.GetServiceAnnotations().GetName())
			c.dirtyServices.push(t.GetServiceId())
		}
	}
	for r := range s.Below(model.RolloutKind) { // the service may have been removed
		c.dirtyServices.push(rollout.ServiceOf(r))
	}
	for n := range s.Nodes() {
		c.dirtyNodes.push(n.GetId())
	}
}

func onEveryNode(s *api.Service) bool {
	return s.GetSpec().GetGlobal() != nil || s.GetSpec().GetGlobalJob() != nil
}

// mark requeues a service, node or network.
func (c *services) mark(id string) {
	switch s := c.cursor.Snapshot(); {
	case s.Node(id) != nil:
		c.dirtyNodes.push(id)
		c.net.nodes.push(id)
	case s.Network(id) != nil:
		c.net.networks.push(id)
	default:
		c.dirtyServices.push(id)
	}
}

// note queues the objects that an event may affect.
func (c *services) note(e model.Event) {
	switch e.Table { //nolint:exhaustive // the others do not matter to services
	case model.Services:
		c.dirtyServices.push(e.ID())
		delete(c.globals, e.ID())
		old, _ := e.Old.(*api.Service)
		updated, _ := e.New.(*api.Service)
		if onEveryNode(updated) {
			c.globals[e.ID()] = true
		}
		if updated == nil {
			c.removed.add(e.ID(), model.NameOf(old))
		}
		if old != nil &&
			updated.GetSpec().GetAnnotations().GetLabels()[netspec.EgressLabel] != old.GetSpec().GetAnnotations().GetLabels()[netspec.EgressLabel] {
			c.enforcePolicies()
		}
		if !proto.Equal(old.GetSpec(), updated.GetSpec()) && quotas.Applies(c.cursor.Snapshot(), model.NameOf(cmp.Or(e.New, e.Old))) {
			c.fillNodes()
			c.admitCanaries()
		}
	case model.Resources:
		c.dirtyServices.push(jobs.ServiceOf(e.New))
		if r, ok := e.New.(*api.Resource); ok && r.GetKind() == model.NetPolicyKind || teams.Concerns(e) {
			c.enforcePolicies()
		}
		if quotas.Concerns(e) {
			c.fillNodes()
			c.admitCanaries()
		}
	case model.Networks:
		old, _ := e.Old.(*api.Network)
		updated, _ := e.New.(*api.Network)
		if old != nil && netspec.Closed(updated) && !netspec.Closed(old) {
			c.enforcePolicies()
		}
	case model.Tasks:
		old, _ := e.Old.(*api.Task)
		updated, _ := e.New.(*api.Task)
		c.noteTask(old, updated)
	case model.Nodes:
		old, _ := e.Old.(*api.Node)
		updated, _ := e.New.(*api.Node)
		c.noteNode(e.ID(), old, updated)
	case model.Clusters:
		old, _ := e.Old.(*api.Cluster)
		updated, _ := e.New.(*api.Cluster)
		if !proto.Equal(old.GetSpec().GetOrchestration(), updated.GetSpec().GetOrchestration()) {
			for s := range c.cursor.Snapshot().Services() {
				c.dirtyServices.push(s.GetId())
			}
		}
	}
}

// fillNodes queues the global services, which may now be able to run more tasks.
func (c *services) fillNodes() {
	for service := range c.globals {
		c.dirtyServices.push(service)
	}
}

// admitCanaries queues the services whose canaries may now fit into their quotas.
func (c *services) admitCanaries() {
	for _, s := range c.cursor.Snapshot().ServicesWithLabel(workload.CanaryLabel) {
		c.dirtyServices.push(s.GetId())
	}
}

// enforcePolicies queues the nodes that do not enforce network policies, since tasks may have to be evicted from them.
func (c *services) enforcePolicies() {
	for n := range c.cursor.Snapshot().Nodes() {
		if !netspec.EnforcesPolicies(n.GetDescription()) {
			c.dirtyNodes.push(n.GetId())
		}
	}
}

// release queues the services whose tasks are waiting for other tasks to end.
func (c *services) release() {
	for id, held := range c.held {
		if held {
			c.dirtyServices.push(id)
		}
	}
	clear(c.held)
}

func (c *services) noteTask(old, updated *api.Task) {
	before, after, now := old.GetStatus().GetState(), updated.GetStatus().GetState(), time.Now()
	if updated == nil || before != after && model.Terminal(after) {
		c.release()
		if n := c.cursor.Snapshot().Node(old.GetNodeId()); nodespec.DrainOf(n) == nodespec.DrainPaced ||
			n.GetSpec().GetAvailability() == api.NodeSpec_DRAIN && len(n.GetDescription().GetCsiInfo()) > 0 {
			c.fillNodes() // their tasks stop last
		}
	}
	if updated == nil {
		delete(c.seen, old.GetId())
		c.dirtyServices.push(old.GetServiceId())
		return
	}
	if old == nil {
		c.seen[updated.GetId()] = orch.Seen{Made: now, Changed: now}
	} else if before != after || old.GetDesiredState() != updated.GetDesiredState() || workload.Inactive(old) != workload.Inactive(updated) {
		c.seen[updated.GetId()] = c.seen[updated.GetId()].Next(old, updated, c.began, now)
	}
	if updated.GetServiceId() == "" {
		if after == api.TaskState_NEW || updated.GetDesiredState() == api.TaskState_REMOVE {
			c.dirtyLoose.push(updated.GetId())
		}
		return
	}
	if old == nil || old.GetDesiredState() != updated.GetDesiredState() || workload.MoveTo(old) != workload.MoveTo(updated) ||
		before != after && (after >= api.TaskState_RUNNING || awaited(updated)) || old.GetStatus().GetErr() != updated.GetStatus().GetErr() {
		c.dirtyServices.push(updated.GetServiceId())
	}
}

// awaited reports whether a held-back task has reached a state at which other tasks stop for it, or it may start, or
// whether the time limit for a task's readiness has begun.
func awaited(t *api.Task) bool {
	state := t.GetStatus().GetState()
	if state == api.TaskState_STARTING {
		return t.GetServiceAnnotations().GetLabels()[workload.ReadyLabel] != ""
	}
	return t.GetDesiredState() == api.TaskState_READY && (state == api.TaskState_ASSIGNED || state == api.TaskState_READY)
}

func (c *services) noteNode(id string, old, updated *api.Node) {
	if old != nil && updated != nil && sameNode(old, updated) {
		return
	}
	switch {
	case updated == nil:
		delete(c.nodeSince, id)
	case old.GetStatus().GetState() != updated.GetStatus().GetState() || orch.Held(old) != orch.Held(updated):
		c.nodeSince[id] = time.Now()
	}
	if updated.GetSpec().GetAvailability() != api.NodeSpec_DRAIN {
		delete(c.drainSince, id)
	} else if old.GetSpec().GetAvailability() != api.NodeSpec_DRAIN {
		c.drainSince[id] = time.Now()
	}
	c.dirtyNodes.push(id)
	c.fillNodes()
	c.release()
	for t := range c.cursor.Snapshot().TasksByNode(id) {
		if t.GetServiceId() != "" {
			c.dirtyServices.push(t.GetServiceId())
		}
	}
}

// sameNode reports whether nothing changed that decides which tasks a node may have.
func sameNode(a, b *api.Node) bool {
	return a.GetStatus().GetState() == b.GetStatus().GetState() && a.GetStatus().GetMessage() == b.GetStatus().GetMessage() &&
		a.GetStatus().GetAddr() == b.GetStatus().GetAddr() &&
		a.GetRole() == b.GetRole() && proto.Equal(a.GetSpec(), b.GetSpec()) &&
		proto.Equal(a.GetDescription(), b.GetDescription())
}

// pass reconciles as many queued objects as fit in one entry, and proposes the changes.
func (c *services) pass(ctx context.Context) error {
	start := time.Now()
	b := new(batch)
	s := c.cursor.Snapshot()
	c.net.Shares = claims.Of(s)
	for !b.full() && !c.net.networks.empty() {
		c.decideNetwork(ctx, s, c.net.networks.pop(), b)
	}
	for !b.full() && !c.net.nodes.empty() {
		c.decideAttachments(ctx, s, c.net.nodes.pop(), b)
	}
	for !b.full() && !c.dirtyNodes.empty() {
		c.decideNode(s, c.dirtyNodes.pop(), start, b)
	}
	for !b.full() && !c.dirtyLoose.empty() {
		c.decideLoose(s, c.dirtyLoose.pop(), start, b)
	}
	for !b.full() && !c.dirtyServices.empty() {
		c.decideService(ctx, s, c.dirtyServices.pop(), start, b)
	}
	c.metrics.deciding.WithLabelValues("services").Observe(time.Since(start).Seconds())
	stale, err := c.propose(ctx, b)
	for _, u := range stale {
		c.net.restore(s, u.changes)
		c.mark(u.key)
	}
	return err
}

// decideService runs alloc and orch for one service.
func (c *services) decideService(ctx context.Context, s *store.Snapshot, id string, now time.Time, b *batch) {
	service := s.Service(id)
	v := orch.View{
		ServiceID: id, Service: service, Rollouts: rollout.Resource(s, id), Nodes: make(map[string]*api.Node), Cluster: s.Cluster(),
		Began: c.began, Seen: c.seen, NodeSince: c.nodeSince, Clock: c.clock(), NewID: c.newID, Limit: maxObjects,
		DrainSince: c.drainSince, Occupied: func(nodeID string) bool { return orch.Occupied(s.TasksByNode(nodeID)) },
		Routed: c.checkRouted,
	}
	v.Tasks = slices.Collect(s.TasksByService(id))
	v.Commands = jobs.FencedCommands(s, service)
	var edited *api.Service
	var unserved error
	if service != nil {
		edited, unserved = c.net.Service(service, v.Tasks...)
		if edited != nil {
			v.Service = edited
		}
		v.Runs, v.Protected = jobs.ForOrchestrator(s, service), volumes.Protects(s, service.GetSpec())
		v.KeptSlot, v.Former = volumes.KeptSlot(s, service.GetSpec()), c.removed.tasks(s, model.NameOf(service))
		v.LacksPayloads = func(t *api.Task) bool {
			c := t.GetSpec().GetContainer()
			return slices.ContainsFunc(c.GetSecrets(), func(r *api.SecretReference) bool { return s.Secret(r.GetSecretId()) == nil }) ||
				slices.ContainsFunc(c.GetConfigs(), func(r *api.ConfigReference) bool { return s.Config(r.GetConfigId()) == nil })
		}
		c.addRoutes(s, service, &v)
		v.Most = quotas.MaxTasks(s, service)
		v.MostOf = func(spec *api.ServiceSpec) *uint64 { return quotas.MaxTasks(s, &api.Service{Id: id, Spec: spec}) }
		v.Restored = func() (*api.ServiceSpec, []*skepv1.KeptService) { return rollback.AfterFailedUpdate(s, service) }
		if onEveryNode(service) {
			v.TeamNodes = teams.NodesOf(s, service.GetSpec().GetAnnotations().GetName())
		}
		if len(quotas.Of(s, service.GetSpec().GetAnnotations().GetName())) > 0 {
			v.Headroom = func() *orch.Headroom {
				turn := quotas.HeadroomOf(s, service, c.removed.ids(), b.tasks())
				c.held[id] = turn.Passing > 0
				return turn
			}
		}
		v.Limit = min(maxObjects-2, max(1, maxBytes/(proto.Size(service)+1024)))
	}
	for _, t := range slices.Concat(v.Tasks, v.Former, v.Commands) {
		for _, n := range orch.NodesOf(t) {
			if n == "" || v.Nodes[n] != nil {
				continue
			}
			if node := s.Node(n); node != nil {
				v.Nodes[n] = node
			}
		}
	}
	if service != nil && onEveryNode(service) {
		for n := range s.Nodes() {
			v.Nodes[n.GetId()] = n
		}
	}
	if service == nil && len(v.Tasks) == 0 {
		c.removed.forget(id)
	}
	plan := orch.Decide(v, now)
	c.wakes.set(id, plan.Wake)
	if len(v.Former)+len(v.Commands) > 0 {
		c.held[id] = true
	}
	if edited != nil && !updates(plan, id) {
		plan.Changes = append([]model.Change{{Kind: model.Update, Object: edited}}, plan.Changes...)
	}
	plan.Changes = c.allocate(serviceView{id, v.Service, unserved, v.Tasks}, plan.Changes, now)
	for _, n := range plan.Notes {
		c.log.LogAttrs(ctx, slog.LevelDebug, "service decision", slog.String("service_id", id),
			slog.String("subject_id", n.Subject), slog.String("reason", n.Text))
	}
	if len(plan.Changes) == 0 {
		return
	}
	u := unit{key: id, changes: plan.Changes}
	if service != nil && !updates(plan, id) {
		u.uses = []model.Object{service}
	}
	c.logUpdateStatus(ctx, service, plan)
	b.add(u)
}

// updates reports whether a plan writes the service itself.
func updates(p model.Plan, serviceID string) bool {
	return len(p.Changes) > 0 && p.Changes[0].Kind == model.Update && p.Changes[0].Object.GetId() == serviceID
}

// logUpdateStatus logs an update that started, completed or paused.
func (c *services) logUpdateStatus(ctx context.Context, old *api.Service, p model.Plan) {
	if old == nil || !updates(p, old.GetId()) {
		return
	}
	s, ok := p.Changes[0].Object.(*api.Service)
	if !ok || s.GetUpdateStatus().GetState() == old.GetUpdateStatus().GetState() {
		return
	}
	c.log.LogAttrs(ctx, slog.LevelInfo, "service update changed", slog.String("service_id", old.GetId()),
		slog.String("service", s.GetSpec().GetAnnotations().GetName()),
		slog.String("state", s.GetUpdateStatus().GetState().String()), slog.String("reason", s.GetUpdateStatus().GetMessage()))
}

// decideNode decides which tasks to evict from a node.
func (c *services) decideNode(s *store.Snapshot, id string, now time.Time, b *batch) {
	v := orch.NodeView{
		Node: s.Node(id), Since: c.began, Services: make(map[string]*api.Service), Closed: make(map[string]bool),
		Egress: netpolicy.RulesIn(s),
	}
	if since, ok := c.nodeSince[id]; ok {
		v.Since = since
	}
	if v.Node == nil {
		return
	}
	for t := range s.TasksByNode(id) {
		v.Tasks = append(v.Tasks, t)
		v.Services[t.GetServiceId()] = s.Service(t.GetServiceId())
		for _, a := range t.GetNetworks() {
			v.Closed[a.GetNetwork().GetId()] = netspec.Closed(s.Network(a.GetNetwork().GetId()))
		}
	}
	plan := orch.Enforce(v, now)
	plan.Add(orch.Orphan(v, now))
	c.wakes.set(id, plan.Wake)
	if n := fitting(plan.Changes); n < len(plan.Changes) { // the rest follows in the next pass
		plan.Changes = plan.Changes[:n]
		c.wakes.set(id, now)
	}
	if len(plan.Changes) > 0 {
		b.add(unit{key: id, changes: plan.Changes, uses: []model.Object{v.Node}})
	}
}

// decideLoose reconciles a task without a service: one that attaches a container to a network.
func (c *services) decideLoose(s *store.Snapshot, id string, now time.Time, b *batch) {
	t := s.Task(id)
	if t == nil || t.GetServiceId() != "" {
		return
	}
	state := t.GetStatus().GetState()
	if state == api.TaskState_ORPHANED ||
		t.GetDesiredState() == api.TaskState_REMOVE && (state < api.TaskState_ASSIGNED || state >= api.TaskState_COMPLETE) {
		b.add(unit{key: id, changes: []model.Change{{Kind: model.Remove, Object: t}}})
		return
	}
	t = model.Clone(t)
	changed, err := c.net.Task(t, nil, nil, now)
	c.net.settle(model.Tasks, id, err)
	if changed {
		b.add(unit{key: id, changes: []model.Change{{Kind: model.Update, Object: t}}})
	}
}

// addRoutes tells the orchestrator what the routers have seen of a service.
func (c *services) addRoutes(s *store.Snapshot, service *api.Service, v *orch.View) {
	if !routes.Labeled(service) {
		return
	}
	v.Traffic = func(taskID string) (t orch.Traffic) {
		t.Requests, t.Errors = c.traffic(taskID)
		return t
	}
	if clock := v.Clock; c.responses != nil && routes.OnErrors(routes.Settings().Get(s), service) == routes.FailOnErrors {
		v.Responses = func() []*skepv1.RouteResponses { return c.responses(service.GetId()) }
		v.SiblingRestarts = func() bool { return responses.SiblingRestarts(s, service, c.responses, clock) }
	}
}
