package orch

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/releasedefaults"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
	"github.com/skep-dev/skep/internal/core/task/constraint"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/core/task/rollout"
	"github.com/skep-dev/skep/internal/core/task/startfirst"
)

// world is a small swarm with one service: the deciders' plans are applied to it, a
// scheduler places tasks, agents follow their assignments, and time is a number. Whatever a
// decider answers is checked against the rules that hold for every plan.
type world struct {
	now        time.Time
	service    *api.Service
	rollouts   *api.Resource // the record of its rollouts
	hold       string        // why the scheduler places no task, if a move or a backup prevents it
	removed    bool          // the service was there and is not any more
	tasks      []*api.Task
	rebooted   []string // the IDs of the tasks that a restart of their node has ended
	nodes      map[string]*api.Node
	cluster    *api.Cluster
	began      time.Time // of the present leader
	seen       map[string]Seen
	nodeSince  map[string]time.Time
	drainSince map[string]time.Time
	commands   []*api.Task                       // one-off commands
	occupied   bool                              // other services have tasks on the nodes
	traffic    map[string]Traffic                // of each task, by image; nil without routes
	responses  map[uint64]*skepv1.RouteResponses // by spec version; nil unless they can fail a rollout
	since      map[string]time.Time              // of what a task's agent is at
	base       time.Duration                     // by which the present leader's clock was ahead when it began
	ahead      time.Duration                     // by which the leader's clock is
	version    uint64                            // of the last write
	ids        int
	names      map[string]string // of tasks, by id: slot or node, and a number
	count      map[string]int    // of the tasks that each place has had
	wake       time.Time
	nodeAt     map[string]time.Time // wakes of Enforce and Orphan
	limit      int
	most       *uint64
	tick       time.Duration // that passes with each decision

	images  map[string]behaviour // how containers of an image behave
	deaf    map[string]bool      // nodes whose agent does nothing
	faulty  map[string]string    // nodes that reject tasks: cannotPrepare or cannotLaunch
	crashed map[string]bool      // tasks whose containers died with their node
	silence bool                 // some node was silent, so that slots may hold several tasks
	// siblingRestarts is set while another service of the stack is updated.
	siblingRestarts bool
	// containers is what really runs: task id to its place, also on lost nodes.
	containers map[string]string
	// mixed is set once an update has started tasks first, so that slots may hold two.
	mixed bool
	// canaries is set once the service has had the label for them.
	canaries bool
	verdicts bool                             // whether events include the verdicts of rollouts
	events   []string                         // what happened since they were last taken
	broken   func(format string, args ...any) // a rule was broken
	// A promotion removes the label of a canary. wasCanary has the IDs of the tasks that had it, and sharing the pairs of
	// tasks that were allowed to start on the same mounts.
	wasCanary map[string]bool
	sharing   map[[2]string]bool
}

// behaviour is how the containers of an image behave.
type behaviour struct {
	prepare time.Duration // until ready to start
	stop    time.Duration
	end     api.TaskState // RUNNING means until stopped, STARTING that it never becomes ready
	after   time.Duration // of running, when end comes; negative fails the preparation
}

func newWorld(broken func(string, ...any)) *world {
	start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	return &world{
		wasCanary: map[string]bool{}, sharing: map[[2]string]bool{},
		now: start, began: start, nodeSince: make(map[string]time.Time), crashed: make(map[string]bool),
		drainSince: make(map[string]time.Time), nodes: make(map[string]*api.Node),
		cluster: &api.Cluster{},
		seen:    make(map[string]Seen), names: make(map[string]string), count: make(map[string]int),
		nodeAt: make(map[string]time.Time), images: make(map[string]behaviour), since: make(map[string]time.Time),
		deaf: make(map[string]bool), faulty: map[string]string{}, containers: make(map[string]string), broken: broken, version: 10,
	}
}

const serviceID = "web"

// The step at which a faulty node rejects tasks.
const (
	cannotPrepare = "full"
	cannotLaunch  = "no-runtime"
)

func (w *world) behave(t *api.Task) behaviour {
	if b, ok := w.images[image(t)]; ok {
		return b
	}
	return behaviour{prepare: time.Second, stop: time.Second, end: api.TaskState_RUNNING}
}

func image(t *api.Task) string { return t.GetSpec().GetContainer().GetImage() }

func (w *world) task(id string) *api.Task {
	for _, t := range w.tasks {
		if t.GetId() == id {
			return t
		}
	}
	return nil
}

// place names the slot of a task.
func (w *world) place(t *api.Task) string {
	if w.byNode() {
		return t.GetNodeId()
	}
	return fmt.Sprint(t.GetSlot())
}

func (w *world) byNode() bool {
	return w.service.GetSpec().GetGlobal() != nil || w.service.GetSpec().GetGlobalJob() != nil
}

// logEvent appends to the event log, with IDs replaced by names.
func (w *world) logEvent(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	for _, id := range slices.SortedFunc(maps.Keys(w.names), func(a, b string) int { return cmp.Compare(b, a) }) {
		text = strings.ReplaceAll(text, id, w.names[id])
	}
	w.events = append(w.events, text)
}

// turn returns what may start of a service that has its stack for itself, as core/access/quotas does.
func (w *world) turn() *Headroom {
	var turn Headroom
	places, runs := make(map[string]bool), 0
	for _, t := range w.tasks {
		switch {
		case model.Terminal(t.GetStatus().GetState()) || t.GetNodeId() != "" && Lost(w.nodes[t.GetNodeId()]):
		case t.GetDesiredState() > api.TaskState_COMPLETE:
			runs++
		case t.GetDesiredState() >= api.TaskState_RUNNING:
			runs++
			places[w.place(t)] = true
		}
	}
	turn.Tasks = max(0, max(int(*w.most), int(w.service.GetSpec().GetReplicated().GetReplicas()), len(places))-runs)
	return &turn
}

func (w *world) view() View {
	v := View{
		ServiceID: serviceID, Service: w.service, Rollouts: w.rollouts, Tasks: slices.Clone(w.tasks), Nodes: make(map[string]*api.Node),
		Cluster: w.cluster, Limit: w.limit, Most: w.most,
		Began: w.began, Seen: w.seen, NodeSince: w.nodeSince, Clock: w.clock(),
		Commands: w.commands, DrainSince: w.drainSince, Occupied: func(string) bool { return w.occupied },
	}
	v.Restored = func() (*api.ServiceSpec, []*skepv1.KeptService) { // core/release/rollback has the rules
		return autoscale.Keep(w.service.GetSpec(), w.service.GetPreviousSpec()), nil
	}
	if w.traffic != nil {
		v.Traffic = func(id string) Traffic { return w.traffic[image(w.task(id))] }
	}
	if w.responses != nil {
		v.Responses = func() []*skepv1.RouteResponses { return slices.Collect(maps.Values(w.responses)) }
		v.SiblingRestarts = func() bool { return w.siblingRestarts }
	}
	if w.most != nil {
		v.Headroom = w.turn
	}
	ids := w.ids
	v.NewID = func() string {
		ids++
		return fmt.Sprintf("task%05d", ids)
	}
	for _, t := range w.tasks {
		for _, id := range NodesOf(t) {
			if n := w.nodes[id]; n != nil {
				v.Nodes[id] = n
			}
		}
	}
	if w.byNode() {
		maps.Copy(v.Nodes, w.nodes)
	}
	return v
}

// decide asks the deciders until they want nothing more now.
func (w *world) decide() {
	rounds := 50
	if w.limit > 0 {
		rounds = 1000
	}
	for range rounds {
		w.decideNodes()
		before := w.state()
		plan := w.ask()
		w.checkPlan(plan)
		if !bytes.Equal(before, w.state()) {
			w.broken("the view was changed")
		}
		w.wake = plan.Wake
		if len(plan.Changes) == 0 {
			break
		}
		w.apply(plan.Changes, true)
		w.checkTasks(w.limit == 0)
		again := w.ask()
		if w.limit == 0 && len(again.Changes) > 0 {
			w.broken("decided at once again:\n%v", again.Changes)
		}
		w.now = w.now.Add(w.tick)
	}
	if len(w.ask().Changes) > 0 {
		w.broken("decisions without end")
	}
	w.checkTasks(true)
}

func (w *world) decideNodes() {
	for _, id := range slices.Sorted(maps.Keys(w.nodes)) {
		v := NodeView{Node: w.nodes[id], Since: cmp.Or(w.nodeSince[id], w.began), Services: map[string]*api.Service{}}
		if w.service != nil {
			v.Services[serviceID] = w.service
		}
		for _, t := range w.tasks {
			if t.GetNodeId() == id {
				v.Tasks = append(v.Tasks, t)
			}
		}
		w.applyNode(Enforce(v, w.own()), model.Enforcer)
		orphans := Orphan(v, w.own())
		if !orphans.Wake.IsZero() {
			orphans.Wake = orphans.Wake.Add(-w.base)
		}
		w.applyNode(orphans, model.Dispatcher)
		w.nodeAt[id] = orphans.Wake
	}
}

func (w *world) applyNode(p model.Plan, by model.Actor) {
	for _, c := range p.Changes {
		t, old := c.Object.(*api.Task), w.task(c.Object.GetId())
		from, to := old.GetStatus().GetState(), t.GetStatus().GetState()
		if from != to && !slices.Contains(model.Transitions(), model.Transition{From: from, To: to, By: by}) {
			w.broken("%s: %v to %v by %v", w.names[t.GetId()], from, to, by)
		}
		if t.GetDesiredState() < old.GetDesiredState() {
			w.broken("%s: desired %v after %v", w.names[t.GetId()], t.GetDesiredState(), old.GetDesiredState())
		}
		if from != to {
			w.logEvent("%s %s", t.GetId(), model.StateName(to))
		} else {
			w.logEvent("stop %s: %s", t.GetId(), t.GetStatus().GetErr())
		}
	}
	w.apply(p.Changes, false)
}

// state is the whole state in bytes, to see whether it changed.
func (w *world) state() []byte {
	var b []byte
	add := func(m proto.Message) {
		b, _ = proto.MarshalOptions{Deterministic: true}.MarshalAppend(b, m)
	}
	if w.service != nil {
		add(w.service)
	}
	for _, t := range w.tasks {
		add(t)
	}
	for _, id := range slices.Sorted(maps.Keys(w.nodes)) {
		add(w.nodes[id])
	}
	return b
}

// clock is what the leader's clock shows.
func (w *world) clock() time.Time { return w.now.Add(w.ahead) }

// own is the time by the clock of the leader that decides: what that showed when it began, and
// the time since then.
func (w *world) own() time.Time { return w.now.Add(w.base) }

func (w *world) ask() model.Plan { return w.askAbout(w.view()) }

func (w *world) askAbout(v View) model.Plan {
	p := Decide(v, w.own())
	if !p.Wake.IsZero() {
		p.Wake = p.Wake.Add(-w.base)
	}
	return p
}

// lead has another leader take over, which has seen nothing yet.
func (w *world) lead() {
	w.base = w.ahead
	clear(w.drainSince)
	w.began, w.seen, w.nodeSince = w.own(), make(map[string]Seen), make(map[string]time.Time)
}

// stamp gives a record that is written its version and times.
func (w *world) stamp(m *api.Meta) *api.Meta {
	out := &api.Meta{CreatedAt: m.GetCreatedAt(), UpdatedAt: timestamppb.New(w.clock()), Version: &api.Version{Index: w.version}}
	if out.CreatedAt == nil {
		out.CreatedAt = timestamppb.New(w.clock())
	}
	return out
}

// apply writes changes, as the store would.
func (w *world) apply(changes []model.Change, verbose bool) {
	w.version++
	for _, c := range changes {
		switch o := c.Object.(type) {
		case *api.Service:
			old := w.service.GetUpdateStatus()
			w.service = model.Clone(o)
			w.service.Meta = w.stamp(o.GetMeta())
			if now := o.GetUpdateStatus(); verbose && !proto.Equal(old, now) {
				w.logEvent("service %s: %s", strings.ToLower(now.GetState().String()), now.GetMessage())
			}
		case *api.Resource:
			w.applyRollouts(c.Kind, o, verbose)
		case *api.Task:
			w.applyTask(c.Kind, o, verbose)
		}
	}
}

// applyRollouts stores the record, and logs the verdicts that Docker's update status does not show.
func (w *world) applyRollouts(kind model.ChangeKind, record *api.Resource, verbose bool) {
	old := rollout.Current(rollout.Records().Decode(w.rollouts))
	w.rollouts = record
	if kind == model.Remove {
		w.rollouts = nil
	}
	r := rollout.Current(rollout.Records().Decode(w.rollouts))
	if r.GetId() == old.GetId() && (rollout.Finished(old) && r.GetPhase() != old.GetPhase() || old.GetStable() && !r.GetStable()) {
		w.broken("a verdict has changed from %v to %v", old, r)
	}
	switch {
	case !verbose || !w.verdicts:
	case r.GetPhase() == rollout.Succeeded && old.GetPhase() != rollout.Succeeded:
		w.logEvent("rollout %d has succeeded", r.GetId())
	case r.GetStable() && !old.GetStable() && r.GetId() == old.GetId():
		w.logEvent("rollout %d is stable", r.GetId())
	case r.GetCause() != nil && old.GetCause() == nil:
		w.logEvent("rollout %d has a failure: %s", r.GetId(), r.GetCause().GetTaskId())
	}
}

// rollout returns the current rollout.
func (w *world) rollout() *skepv1.Rollout {
	if w.service == nil {
		return nil
	}
	return rollout.Current(rollout.Load(w.rollouts, w.service))
}

// write changes the service and its rollouts in one step, as a user's command does.
func (w *world) write(change func(*api.Service, *rollout.Record)) {
	s, record := model.Clone(w.service), rollout.Load(w.rollouts, w.service)
	change(s, record)
	s.UpdateStatus = rollout.Status(rollout.Current(record))
	w.apply([]model.Change{{Kind: model.Update, Object: s}}, false)
	if c, ok := rollout.Change(w.rollouts, s, record); ok {
		w.apply([]model.Change{c}, false)
	}
}

func (w *world) applyTask(kind model.ChangeKind, t *api.Task, verbose bool) {
	t = model.Clone(t)
	t.Meta = w.stamp(t.GetMeta())
	id := t.GetId()
	switch kind {
	case model.Create:
		if _, err := fmt.Sscanf(id, "task%d", &w.ids); err != nil {
			w.broken("id %s: %v", id, err)
		}
		place := w.place(t)
		w.count[place]++
		w.names[id] = fmt.Sprintf("%s.%d", place, w.count[place])
		w.tasks = append(w.tasks, t)
		w.since[id] = w.now
		w.seen[id] = Seen{Made: w.own(), Changed: w.own()}
		held := ""
		if t.GetDesiredState() == api.TaskState_READY {
			held = ", held back"
		}
		w.logEvent("make %s of %s%s%s", id, image(t), role(t), held)
	case model.Remove:
		if verbose {
			w.logEvent("forget %s", id)
		}
		w.tasks = slices.DeleteFunc(w.tasks, func(o *api.Task) bool { return o.GetId() == id })
		delete(w.seen, id)
	case model.Update:
		i := slices.IndexFunc(w.tasks, func(o *api.Task) bool { return o.GetId() == id })
		old := w.tasks[i]
		w.seen[id] = w.seen[id].Next(old, t, w.began, w.own())
		if verbose && old.GetDesiredState() != t.GetDesiredState() {
			verb := map[api.TaskState]string{
				api.TaskState_RUNNING: "start", api.TaskState_COMPLETE: "start",
				api.TaskState_SHUTDOWN: "stop", api.TaskState_REMOVE: "remove",
			}[t.GetDesiredState()]
			w.logEvent("%s %s", verb, id)
		}
		if verbose && role(old) != role(t) {
			w.logEvent("%s is now%s", id, cmp.Or(strings.TrimPrefix(role(t), ","), " an ordinary task"))
		}
		w.tasks[i] = t
		if old.GetDesiredState() != t.GetDesiredState() || old.GetStatus().GetState() != t.GetStatus().GetState() {
			w.since[id] = w.now
		}
	}
}

// role describes what sets a task apart from the others of its service.
func role(t *api.Task) (text string) {
	if workload.IsCanary(t) {
		text += ", canary"
	}
	if workload.Inactive(t) {
		text += ", inactive"
	}
	return text
}

// settle runs all components until only the passage of time can change anything.
func (w *world) settle() {
	for range 10000 {
		w.decide()
		if !w.schedule() && !w.agents() {
			return
		}
		w.checkContainers()
	}
	w.broken("no rest at %v", w.now)
}

// schedule gives the first task that lacks it a node, or ends one that is not wanted.
func (w *world) schedule() bool {
	for _, t := range w.tasks {
		if t.GetStatus().GetState() >= api.TaskState_ASSIGNED {
			continue
		}
		if t.GetDesiredState() >= api.TaskState_SHUTDOWN {
			edited := model.Clone(t)
			edited.Status = &api.TaskStatus{State: api.TaskState_SHUTDOWN, Timestamp: timestamppb.New(w.clock())}
			w.logEvent("%s %s", t.GetId(), model.StateName(api.TaskState_SHUTDOWN))
			w.apply([]model.Change{{Kind: model.Update, Object: edited}}, false)
			return true
		}
		constraints, _ := constraint.ParseConstraints(t.GetSpec().GetPlacement().GetConstraints())
		best, least := "", 0
		for _, id := range slices.Sorted(maps.Keys(w.nodes)) {
			n := w.nodes[id]
			if n.GetStatus().GetState() != api.NodeStatus_READY || n.GetSpec().GetAvailability() != api.NodeSpec_ACTIVE ||
				t.GetNodeId() != "" && t.GetNodeId() != id || !constraint.MatchAll(constraints, n) {
				continue
			}
			has, counted := 0, uint64(0)
			for _, o := range w.tasks {
				if o.GetId() == workload.Replaces(t) && t.GetDesiredState() == api.TaskState_READY {
					continue
				}
				if o.GetNodeId() == id && o.GetStatus().GetState() >= api.TaskState_ASSIGNED && !model.Terminal(o.GetStatus().GetState()) {
					has++
					if o.GetDesiredState() <= api.TaskState_COMPLETE {
						counted++
					}
				}
			}
			if most := t.GetSpec().GetPlacement().GetMaxReplicas(); most > 0 && counted >= most {
				continue
			}
			if nodespec.CannotStart(n) {
				has += 1000
			}
			if best == "" || has < least {
				best, least = id, has
			}
		}
		if best != "" && w.hold == "" {
			edited := model.Clone(t)
			edited.NodeId = best
			w.status(edited, api.TaskState_ASSIGNED)
			return true
		}
		if t.GetStatus().GetErr() == "" {
			edited := model.Clone(t)
			edited.Status.State, edited.Status.Err = api.TaskState_PENDING, model.NoSuitableNode
			if w.hold != "" {
				edited.Status.Err += " (" + w.hold + ")"
			}
			w.apply([]model.Change{{Kind: model.Update, Object: edited}}, false)
			return true
		}
	}
	return false
}

// agents lets the first agent that has something to do now do it.
func (w *world) agents() bool {
	for _, t := range w.tasks {
		if at, to := w.next(t); to != 0 && !at.After(w.now) {
			w.status(t, to)
			return true
		}
	}
	return false
}

func (w *world) agentsWake() (at time.Time) {
	for _, t := range w.tasks {
		if next, to := w.next(t); to != 0 {
			at = model.Earlier(at, next)
		}
	}
	return at
}

// next returns what a task's agent will report next, and when; no state for nothing.
func (w *world) next(t *api.Task) (at time.Time, to api.TaskState) {
	state := t.GetStatus().GetState()
	n := w.nodes[t.GetNodeId()]
	if n == nil || n.GetStatus().GetState() != api.NodeStatus_READY || w.deaf[n.GetId()] ||
		state < api.TaskState_ASSIGNED || model.Terminal(state) {
		return time.Time{}, 0
	}
	b := w.behave(t)
	since := w.since[t.GetId()]
	switch {
	case w.crashed[t.GetId()]:
		return since, api.TaskState_FAILED
	case t.GetDesiredState() >= api.TaskState_SHUTDOWN:
		if state < api.TaskState_STARTING {
			return since, api.TaskState_SHUTDOWN
		}
		return since.Add(b.stop), api.TaskState_SHUTDOWN
	case state < api.TaskState_READY && w.faulty[n.GetId()] == cannotPrepare,
		state == api.TaskState_READY && t.GetDesiredState() >= api.TaskState_RUNNING && w.faulty[n.GetId()] == cannotLaunch:
		return since.Add(b.prepare), api.TaskState_REJECTED
	case state < api.TaskState_READY && b.after < 0:
		return since.Add(b.prepare), api.TaskState_REJECTED
	case state < api.TaskState_READY:
		return since.Add(b.prepare), api.TaskState_READY
	case state == api.TaskState_READY && t.GetDesiredState() >= api.TaskState_RUNNING && b.end == api.TaskState_STARTING:
		return since, api.TaskState_STARTING
	case state == api.TaskState_READY && t.GetDesiredState() >= api.TaskState_RUNNING,
		state == api.TaskState_STARTING && b.end != api.TaskState_STARTING:
		return since, api.TaskState_RUNNING
	case state == api.TaskState_RUNNING && b.end > api.TaskState_RUNNING:
		return since.Add(b.after), b.end
	}
	return time.Time{}, 0
}

// status reports a task's new state.
func (w *world) status(t *api.Task, to api.TaskState) {
	t = model.Clone(t)
	t.Status = &api.TaskStatus{State: to, Timestamp: timestamppb.New(w.clock()), AppliedAt: timestamppb.New(w.clock())}
	if slices.Contains(w.rebooted, t.GetId()) {
		_, t.Status.Err = lifecycle.Exit{Code: 255, Error: lifecycle.NodeRestarted}.Status()
	}
	if to == api.TaskState_REJECTED && w.faulty[t.GetNodeId()] != "" {
		reason.SetError(t.GetStatus(), "node "+t.GetNodeId()+" cannot start tasks", reason.New(reason.NodeCannotStart))
	}
	if to == api.TaskState_ASSIGNED || to == api.TaskState_PENDING {
		t.Status.AppliedAt = nil // by the scheduler
	}
	switch {
	case to == api.TaskState_RUNNING:
		w.logEvent("%s runs on %s", t.GetId(), t.GetNodeId())
		w.containers[t.GetId()] = w.place(t)
	case model.Terminal(to):
		delete(w.containers, t.GetId())
		w.logEvent("%s %s", t.GetId(), model.StateName(to))
	}
	w.apply([]model.Change{{Kind: model.Update, Object: t}}, false)
	if workload.RejectedByNode(t) {
		w.editNode(t.GetNodeId(), func(n *api.Node) { setStartFault(n, "its disk is full") })
	}
}

// setStartFault is nodespec.SetStartFault for a node that must not look like a Docker Engine.
func setStartFault(n *api.Node, cause string) {
	nodespec.SetStartFault(n.GetDescription(), cause)
	if engine := n.GetDescription().GetEngine(); engine != nil {
		engine.Plugins = []*api.PluginDescription{{Type: "Network", Name: model.SkepOverlay}}
	}
}

// --- user actions ---

func (w *world) addNode(id string) {
	w.version++
	w.nodes[id] = &api.Node{
		Id: id, Meta: w.stamp(nil), Status: &api.NodeStatus{State: api.NodeStatus_READY},
		Spec:        &api.NodeSpec{Annotations: &api.Annotations{}},
		Description: &api.NodeDescription{Hostname: id, Resources: &api.Resources{NanoCpus: 1e12, MemoryBytes: 1 << 40}},
	}
}

// label sets a label; copies of records have no empty maps.
func label(a *api.Annotations, key, value string) {
	if a.Labels == nil {
		a.Labels = make(map[string]string)
	}
	a.Labels[key] = value
}

func (w *world) editNode(id string, f func(*api.Node)) {
	w.version++
	n := model.Clone(w.nodes[id])
	f(n)
	if n.GetStatus().GetState() != w.nodes[id].GetStatus().GetState() || Held(n) != Held(w.nodes[id]) {
		w.nodeSince[id] = w.own()
	}
	if n.GetSpec().GetAvailability() != w.nodes[id].GetSpec().GetAvailability() {
		w.drainSince[id] = w.own()
	}
	w.silence = w.silence || n.GetStatus().GetState() == api.NodeStatus_DOWN
	n.Meta = w.stamp(n.GetMeta())
	w.nodes[id] = n
}

// removeNode takes a node out of the swarm for good, as the API does: its tasks are
// given up, and the administrator has made sure that nothing runs there.
func (w *world) removeNode(id string) {
	delete(w.nodes, id)
	delete(w.nodeAt, id)
	for _, t := range slices.Clone(w.tasks) {
		if t.GetNodeId() == id && !model.Terminal(t.GetStatus().GetState()) {
			w.status(t, api.TaskState_ORPHANED)
		}
	}
}

func (w *world) create(s *api.Service) {
	w.version++
	s.Id, s.SpecVersion, s.Meta = serviceID, &api.Version{}, w.stamp(nil)
	if model.IsJob(s.GetSpec()) {
		s.JobStatus = &api.JobStatus{JobIteration: &api.Version{}}
	}
	change, _ := rollout.Change(nil, s, rollout.New())
	w.service, w.rollouts = s, change.Object.(*api.Resource)
	w.mixed = w.mixed || s.GetSpec().GetUpdate().GetOrder() == api.UpdateConfig_START_FIRST || startfirst.ByDefault(s.GetSpec())
}

// edit changes the service's spec, as control/versions does.
func (w *world) edit(f func(*api.ServiceSpec)) {
	w.write(func(s *api.Service, record *rollout.Record) {
		old, r := model.Clone(s.GetSpec()), rollout.Current(record)
		f(s.GetSpec())
		same := proto.Equal(old, s.GetSpec())
		if s.GetPreviousSpec() == nil || !same && (r.GetStable() || rollout.Reverts(r) || rollout.Verdict(r) > record.GetPrevious()) {
			s.PreviousSpec, s.PreviousSpecVersion, record.Previous = old, s.GetSpecVersion(), rollout.Verdict(r)
		}
		if Outdates(old, s.GetSpec()) || !rollout.Replacing(r) {
			s.SpecVersion = NextSpecVersion(s)
		}
		if version := s.GetSpecVersion().GetIndex(); !SameTemplate(old, s.GetSpec()) {
			rollout.Supersede(record, rollout.Start{Kind: rollout.Update, SpecVersion: version})
		} else if rollout.Amend(r, version); same {
			rollout.Resume(r)
		}
		if model.IsJob(s.GetSpec()) {
			s.JobStatus.JobIteration.Index++
		}
	})
	for _, c := range []*api.UpdateConfig{w.service.GetSpec().GetUpdate(), w.service.GetSpec().GetRollback()} {
		w.mixed = w.mixed || c.GetOrder() == api.UpdateConfig_START_FIRST || startfirst.ByDefault(w.service.GetSpec())
	}
}

// rollback is a manual one.
func (w *world) rollback() {
	w.write(func(s *api.Service, record *rollout.Record) {
		s.Spec, s.SpecVersion = releasedefaults.Keep(s.GetSpec(), s.GetPreviousSpec()), NextSpecVersion(s)
		s.PreviousSpec, s.PreviousSpecVersion = nil, nil
		rollout.Supersede(record, rollout.Start{
			Kind: rollout.Rollback, SpecVersion: s.GetSpecVersion().GetIndex(), Stable: record.GetPrevious() == rollout.VerdictStable,
			Now: UpdateStart(slices.Values(w.tasks), w.clock()),
		})
	})
}

// command applies a user's command to the current rollout.
func (w *world) command(transition func(*skepv1.Rollout) bool) {
	w.write(func(_ *api.Service, record *rollout.Record) {
		if !transition(rollout.Current(record)) {
			w.broken("the command does not apply to %v", rollout.Current(record))
		}
	})
}

func (w *world) remove() {
	w.version++
	w.service, w.removed = nil, true
}

// --- the rules ---

// checkPlan holds a plan against the rules for plans.
func (w *world) checkPlan(p model.Plan) {
	if !p.Wake.IsZero() && !p.Wake.After(w.now) {
		w.broken("wakes at %v, now is %v", p.Wake, w.now)
	}
	v := w.view()
	rand.New(rand.NewPCG(uint64(w.ids), w.version)).Shuffle(len(v.Tasks), func(i, j int) { v.Tasks[i], v.Tasks[j] = v.Tasks[j], v.Tasks[i] })
	if again := w.askAbout(v); !samePlan(p, again) {
		w.broken("the same view gave\n%v\nand\n%v", p, again)
	}
	for _, c := range p.Changes {
		t, ok := c.Object.(*api.Task)
		if !ok {
			continue
		}
		old := w.task(t.GetId())
		switch c.Kind {
		case model.Create:
			if t.GetStatus().GetState() != api.TaskState_NEW || old != nil || w.service == nil {
				w.broken("created %v", t)
			}
		case model.Update:
			if t.GetDesiredState() < old.GetDesiredState() {
				w.broken("%s: desired %v after %v", w.names[t.GetId()], t.GetDesiredState(), old.GetDesiredState())
			}
			if !proto.Equal(t.GetStatus(), old.GetStatus()) {
				w.broken("%s: status %v after %v", w.names[t.GetId()], t.GetStatus(), old.GetStatus())
			}
		case model.Remove:
			if (&item{Task: old}).mayRun() && w.nodes[old.GetNodeId()] != nil {
				w.broken("forgot %s, which may run", w.names[t.GetId()])
			}
		}
	}
	// Nodes that have none of the tasks are no reason, but for the global modes.
	v = w.view()
	maps.Copy(v.Nodes, w.nodes)
	if again := w.askAbout(v); !samePlan(p, again) {
		w.broken("with all nodes in view\n%v\nand without\n%v", again, p)
	}
	w.checkParallelism(p)
	w.checkMinReady(p)
	w.checkCompletion(p)
}

// checkCompletion verifies that an update does not complete while one of its tasks has yet to run, unless that replaces
// one whose exit the update has accepted.
func (w *world) checkCompletion(p model.Plan) {
	s, tasks := w.after(p)
	if s.GetUpdateStatus().GetCompletedAt() == nil || w.service.GetUpdateStatus().GetCompletedAt() != nil {
		return
	}
	waits, decided := make(map[string]bool), make(map[string]bool)
	for _, t := range slices.Concat(w.tasks, tasks) {
		if i := (&item{Task: t}); updates(s, t) && i.endedItself() && !diedWithNode(i) {
			decided[w.place(t)] = true
		}
	}
	k := newWork(w.view(), w.own())
	for _, t := range tasks {
		switch i := (&item{Task: t}); {
		case !i.live(), k.nodeLost(i), k.dirty(i):
		case w.limit > 0 && k.mustLeave(i) && k.mustMove(i): // a later part of the plan stops it
		case t.GetStatus().GetState() == api.TaskState_RUNNING:
			decided[w.place(t)] = true
		case updates(s, t) && !workload.IsCanary(t):
			waits[w.place(t)] = true
		}
	}
	for place := range waits {
		if !decided[place] && (!w.byNode() || w.eligible(place)) {
			w.broken("the update has completed before the new task of %s has run", place)
		}
	}
}

// checkMinReady verifies that a plan which stops a ready task for its prepared replacement leaves enough ready ones.
func (w *world) checkMinReady(p model.Plan) {
	s, tasks := w.after(p)
	ready, moved := map[string]bool{}, false
	k := newWork(w.view(), w.own())
	for _, t := range tasks {
		before := w.task(t.GetId())
		if !workload.Ready(t) || before == nil || before.GetDesiredState() > api.TaskState_RUNNING {
			continue
		}
		// Updates, scaling and the end of a drain's time limit are not moves.
		byMove := t.GetDesiredState() == api.TaskState_SHUTDOWN && !k.mustMove(&item{Task: before, old: before}) &&
			slices.ContainsFunc(w.tasks, func(o *api.Task) bool {
				return workload.Moves(o) == t.GetId() && o.GetDesiredState() == api.TaskState_READY && !k.dirty(&item{Task: o})
			})
		moved = moved || byMove
		if !byMove && !Lost(w.nodes[t.GetNodeId()]) {
			ready[w.place(t)] = true
		}
	}
	if least := workload.MinReady(s.GetSpec().GetAnnotations()); moved && len(ready) < least {
		w.broken("a move leaves %d ready tasks, want %d", len(ready), least)
	}
}

func samePlan(a, b model.Plan) bool {
	return a.Wake.Equal(b.Wake) && slices.Equal(a.Notes, b.Notes) &&
		slices.EqualFunc(a.Changes, b.Changes, func(a, b model.Change) bool {
			return a.Kind == b.Kind && proto.Equal(a.Object, b.Object)
		})
}

// begins reports whether a new task begins the update of its slot: it takes the place of one
// that could have gone on, and is not another attempt of an update that has begun already.
func (w *world) begins(s *api.Service, t *api.Task) bool {
	k := newWork(w.view(), w.own())
	replaces := false
	for _, i := range k.tasks {
		if w.place(i.Task) != w.place(t) {
			continue
		}
		if updates(s, i.Task) {
			return false
		}
		replaces = replaces || i.live() && role(i.Task) == "" && !k.mustMove(i) && !refused(i) && i.GetSpecVersion().GetIndex() != t.GetSpecVersion().GetIndex()
	}
	return replaces
}

// updates reports whether a task was made by a service's current update.
func updates(s *api.Service, t *api.Task) bool {
	return t.GetSpecVersion().GetIndex() == s.GetSpecVersion().GetIndex()
}

// checkParallelism holds a plan that begins to update slots against the number of slots
// that may be under way by the spec that it leaves.
func (w *world) checkParallelism(p model.Plan) {
	s, tasks := w.after(p)
	config := s.GetSpec().GetUpdate()
	if s.GetUpdateStatus().GetState() == api.UpdateStatus_ROLLBACK_STARTED {
		config = s.GetSpec().GetRollback()
	}
	if config == nil {
		config = &api.UpdateConfig{Parallelism: 1}
	}
	if model.IsJob(s.GetSpec()) || config.GetParallelism() == 0 { // a job's tasks of another run just go
		return
	}
	begins := slices.ContainsFunc(p.Changes, func(c model.Change) bool {
		t, ok := c.Object.(*api.Task)
		return ok && c.Kind == model.Create && !workload.IsCanary(t) && w.begins(s, t)
	})
	under, free := w.inProgress(s, tasks, config.GetDelay().AsDuration())
	if begins && uint64(len(under)) > config.GetParallelism()+free {
		w.broken("updates are under way in %v, at most in %d may be", under, config.GetParallelism()+free)
	}
}

// after returns the service and the tasks that a plan leaves.
func (w *world) after(p model.Plan) (*api.Service, []*api.Task) {
	s, tasks := w.service, slices.Clone(w.tasks)
	for _, c := range p.Changes {
		if o, ok := c.Object.(*api.Service); ok {
			s = o
		}
		if _, ok := c.Object.(*api.Task); !ok {
			continue
		}
		i := slices.IndexFunc(tasks, func(o *api.Task) bool { return o.GetId() == c.Object.GetId() })
		switch t, _ := c.Object.(*api.Task); c.Kind {
		case model.Create:
			tasks = append(tasks, t)
		case model.Update:
			tasks[i] = t
		case model.Remove:
			tasks = slices.Delete(tasks, i, i+1)
		}
	}
	return s, tasks
}

// inProgress lists the places with a live task of the current update, where none has started
// or failed yet, or did so less than the delay ago. Those of nodes that are to have no task
// do not count: their tasks may never come to run, and the update must not wait for them.
// Places where nothing served before are free.
func (w *world) inProgress(s *api.Service, tasks []*api.Task, delay time.Duration) (under []string, free uint64) {
	live, quiet := make(map[string]bool), make(map[string]bool)
	for _, t := range tasks {
		place := w.place(t)
		if t.GetDesiredState() >= api.TaskState_REMOVE || w.byNode() && !w.eligible(place) ||
			!updates(s, t) {
			continue
		}
		if w.neverServed(t, tasks) {
			free++
			continue
		}
		live[place] = live[place] || t.GetDesiredState() <= api.TaskState_RUNNING
		if t.GetStatus().GetState() >= api.TaskState_RUNNING {
			quiet[place] = quiet[place] || !newWork(w.view(), w.own()).changed(&item{Task: t, old: t}).Add(delay).After(w.own())
		}
	}
	for _, place := range slices.Sorted(maps.Keys(live)) {
		if live[place] && !quiet[place] {
			under = append(under, place)
		}
	}
	return under, free
}

// neverServed reports whether nothing served in a task's place before it, so that an update need
// not be careful about it.
func (w *world) neverServed(t *api.Task, tasks []*api.Task) bool {
	for _, o := range slices.Backward(tasks) { // between two attempts of a crash loop, for example
		if w.place(o) == w.place(t) && o.GetSpecVersion().GetIndex() != t.GetSpecVersion().GetIndex() {
			if o.GetStatus().GetAppliedAt() == nil {
				return true
			}
			break
		}
	}
	return !slices.ContainsFunc(tasks, func(o *api.Task) bool {
		return o != t && o.GetDesiredState() < api.TaskState_REMOVE && w.place(o) == w.place(t) && o.GetStatus().GetAppliedAt() != nil &&
			!Lost(w.nodes[o.GetNodeId()])
	})
}

// eligible reports whether a node is to have a task of a global service.
func (w *world) eligible(id string) bool {
	n := w.nodes[id]
	constraints, err := constraint.ParseConstraints(w.service.GetSpec().GetTask().GetPlacement().GetConstraints())
	return n != nil && n.GetSpec().GetAvailability() == api.NodeSpec_ACTIVE && n.GetStatus().GetState() != api.NodeStatus_DOWN &&
		err == nil && constraint.MatchAll(constraints, n)
}

// checkTasks holds the tasks after a plan against the rules for states. Some hold only when
// the plans were carried out as a whole: one that is cut short leaves, say, some tasks of
// those that a removed service had.
func (w *world) checkTasks(whole bool) {
	if w.service == nil {
		for _, t := range w.tasks {
			if whole && (t.GetDesiredState() != api.TaskState_REMOVE || model.Terminal(t.GetStatus().GetState())) {
				w.broken("kept for a removed service: %v", t)
			}
		}
		return
	}
	live, held, promoted, ended := make(map[string]int), make(map[string]int), make(map[string]int), make(map[string]int)
	limit := int(newWork(w.view(), w.own()).historyLimit())
	for _, t := range w.tasks {
		if t.GetDesiredState() >= api.TaskState_REMOVE {
			continue
		}
		if workload.IsCanary(t) {
			w.wasCanary[t.GetId()] = true
			limit = max(limit, 2) // its record does not displace those of the old revision
		}
		limit = max(limit, int(t.GetSpec().GetRestart().GetMaxAttempts())+1)
		if target := workload.MoveFailed(t); target != "" && target != workload.AnyNode || role(t) != "" && !model.Terminal(t.GetStatus().GetState()) {
			continue // these are kept in addition
		}
		if t.GetDesiredState() <= api.TaskState_COMPLETE && t.GetStatus().GetState() <= api.TaskState_RUNNING {
			live[w.place(t)]++
			if w.wasCanary[t.GetId()] {
				promoted[w.place(t)] = 1
			}
			if t.GetDesiredState() == api.TaskState_READY {
				held[w.place(t)] = 1
			}
		}
		if model.Terminal(t.GetStatus().GetState()) && t.GetDesiredState() != api.TaskState_READY { // a held task is not history yet
			ended[w.place(t)]++
		}
	}
	for place, n := range live {
		// An update prepares its task beside the old one, and a promotion adds a canary to whatever runs in its slot.
		if most := w.mostLive() + held[place] + promoted[place]; n > most {
			w.broken("%d live tasks in %s", n, place)
		}
	}
	if !whole {
		return
	}
	for place, n := range ended {
		// While an update runs, the failures that it counts stay as well. One more may be what
		// a task that is held back waits for.
		if !rollout.Replacing(w.rollout()) && n > max(limit, 1)+1+w.attemptsBeforeOldTask(place) {
			w.broken("%d records of %s, the limit is %d", n, place, limit)
		}
	}
	if r := w.service.GetSpec().GetReplicated(); r != nil && uint64(len(live)) > r.GetReplicas() {
		w.broken("%d slots are live, want %d", len(live), r.GetReplicas())
	}
	if j := w.service.GetSpec().GetReplicatedJob(); j != nil && !w.silence && uint64(len(live)) > max(1, j.GetMaxConcurrent()) {
		w.broken("%d slots of the job are live, want %d", len(live), j.GetMaxConcurrent())
	}
}

// attemptsBeforeOldTask returns how many records of an update's attempts stay in addition, because a task of an older
// revision has followed them.
func (w *world) attemptsBeforeOldTask(place string) int {
	work := newWork(w.view(), w.own())
	work.loadRollouts()
	updated, followed := false, false
	for _, i := range work.tasks {
		if w.place(i.Task) == place {
			followed = updated && !work.inRollout(i)
			updated = updated || !followed && work.inRollout(i)
		}
	}
	if !followed {
		return 0
	}
	return int(w.service.GetSpec().GetTask().GetRestart().GetMaxAttempts()) + 1
}

func (w *world) mostLive() int {
	if w.silence { // the tasks of silent nodes stay wanted beside their replacements
		return len(w.nodes) + 2 + w.lostPairs()
	}
	if w.mixed && !fenced(w.service) || w.canaries {
		return 2
	}
	return 1
}

// lostPairs counts the tasks of a start-first update that are on a lost node together with the one they run beside.
func (w *world) lostPairs() (n int) {
	for _, t := range w.tasks {
		if old := w.task(workload.StartsBeside(t)); old != nil && t.GetNodeId() != "" && old.GetNodeId() == t.GetNodeId() && Lost(w.nodes[t.GetNodeId()]) {
			n++
		}
	}
	return n
}

// checkContainers looks at what really runs.
func (w *world) checkContainers() {
	for a, place := range w.containers {
		for b, other := range w.containers {
			if a >= b || place != other {
				continue
			}
			first, second := w.task(a), w.task(b)
			if volumespec.Fenced(second.GetServiceAnnotations()) {
				w.broken("two containers of the fenced slot %s: %s and %s", place, w.names[a], w.names[b])
			}
			rejected := first == nil || model.Terminal(first.GetStatus().GetState())                              // by the enforcer: only its node knows when it stops
			beside := workload.StartsBeside(second) == a || workload.IsCanary(first) || workload.IsCanary(second) // as nodes allow
			pair := [2]string{a, b}
			w.sharing[pair] = w.sharing[pair] || beside
			if !rejected && !w.sharing[pair] && volumespec.HasWritableMount(second.GetSpec()) && first.GetNodeId() == second.GetNodeId() {
				w.broken("two writers in slot %s on %s: %s and %s", place, first.GetNodeId(), w.names[a], w.names[b])
			}
		}
	}
}
