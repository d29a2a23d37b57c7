package rebalance_test

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"
	"pgregory.net/rapid"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/affinity"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/core/task/rebalance"
	"github.com/skep-dev/skep/internal/core/task/sched"
	"github.com/skep-dev/skep/internal/sim/golden"
)

// TestStories runs the scripts in testdata. Their commands:
//
//	node ID [LABEL=VALUE…]       a node joins
//	service NAME SETTING…        a service is created, and its tasks are placed: replicas=N, start-first, volume,
//	                             spread=LABEL, constraint=EXPR, updating, or a label without "skep."
//	label NAME LABEL=VALUE       a service gets a label, if the rules allow it
//	stop TASK, end TASK          a task is told to stop, or has ended and is replaced
//	crash TASK                   a task has failed, and is not replaced yet
//	switch TASK NODE             a blue/green switch gives a task a successor, and makes it inactive
//	plan [NAME…]                 what `skep rebalance --plan` shows
//	decide                       the leader requests moves
//	finish, fail                 the requested moves succeed or fail
//	wait DURATION
//	show                         the tasks of each node, and the explanations
func TestStories(t *testing.T) {
	golden.Stories(t, func(t *testing.T) golden.Executor {
		t.Helper()
		w := newWorld(t)
		return func(_ int, words []string) []string { return w.run(words) }
	})
}

// world is a swarm with the real scheduler, whose tasks run as soon as they have a node.
type world struct {
	rapid.TB

	state  *store.Snapshot
	now    time.Time
	joined map[string]time.Time
	ids    int
}

func newWorld(t rapid.TB) *world {
	return &world{TB: t, state: store.Empty(), now: time.Unix(1e9, 0), joined: map[string]time.Time{}}
}

func (w *world) apply(changes ...model.Change) {
	tx := store.Begin(w.state, w.state.Index()+1, w.now)
	if err := tx.Apply(changes); err != nil {
		w.Fatal(err)
	}
	w.state = tx.Snapshot()
}

func (w *world) view() rebalance.View {
	return rebalance.View{State: w.state, Clock: w.now, Scheduler: func(tasks iter.Seq[*api.Task]) *sched.State {
		s := sched.New(w.state.Nodes(), tasks)
		s.SetAffinity(affinity.Of(w.state))
		return s
	}}
}

func (w *world) run(words []string) []string {
	args := words[1:]
	switch words[0] {
	case "node":
		w.addNode(args[0], args[1:])
	case "service":
		return w.addService(args[0], args[1:])
	case "label":
		s := model.Clone(w.state.Service(args[0]))
		s.SpecVersion = s.GetMeta().GetVersion()
		configure(s, args[1:])
		return w.admit(model.Update, s)
	case "crash":
		t := model.Clone(w.named(args[0]))
		t.DesiredState, t.Status.State = api.TaskState_SHUTDOWN, api.TaskState_FAILED
		w.apply(model.Change{Kind: model.Update, Object: t})
	case "switch":
		old := w.named(args[0])
		fresh := model.Clone(old)
		fresh.Id, fresh.NodeId, fresh.Meta = old.GetId()+"-new", args[1], nil
		w.apply(model.Change{Kind: model.Update, Object: workload.WithTaskLabel(old, workload.InactiveLabel, "true")},
			model.Change{Kind: model.Create, Object: fresh})
	case "stop", "end":
		t := model.Clone(w.named(args[0]))
		t.DesiredState = api.TaskState_SHUTDOWN
		if words[0] == "end" {
			w.replace(w.named(args[0]), "")
		} else {
			w.apply(model.Change{Kind: model.Update, Object: t})
		}
	case "plan":
		return w.plan(args)
	case "decide":
		return w.decide()
	case "finish", "fail":
		w.carryOut(words[0] == "finish")
	case "wait":
		d, _ := time.ParseDuration(args[0])
		w.now = w.now.Add(d)
	case "show":
		return w.show()
	default:
		w.Fatalf("unknown command %s", words[0])
	}
	w.schedule()
	return nil
}

func (w *world) addNode(id string, labels []string) {
	n := &api.Node{
		Id: id, Spec: &api.NodeSpec{Annotations: &api.Annotations{Labels: map[string]string{}}},
		Status: &api.NodeStatus{State: api.NodeStatus_READY}, Description: &api.NodeDescription{Hostname: id},
	}
	for _, l := range labels {
		key, value, _ := strings.Cut(l, "=")
		n.Spec.Annotations.Labels[key] = value
	}
	w.joined[id] = w.now
	w.apply(model.Change{Kind: model.Create, Object: n})
}

func configure(s *api.Service, settings []string) {
	spec := s.GetSpec()
	for _, setting := range settings {
		switch key, value, _ := strings.Cut(setting, "="); key {
		case "replicas":
			spec.GetReplicated().Replicas, _ = strconv.ParseUint(value, 10, 8)
		case "start-first":
			spec.Update = &api.UpdateConfig{Order: api.UpdateConfig_START_FIRST}
		case "volume":
			spec.GetTask().GetContainer().Mounts = []*api.Mount{{Type: api.Mount_VOLUME, Source: "data"}}
		case "spread":
			spec.Task.Placement.Preferences = append(spec.Task.Placement.Preferences, &api.PlacementPreference{
				Preference: &api.PlacementPreference_Spread{Spread: &api.SpreadOver{SpreadDescriptor: "node.labels." + value}},
			})
		case "constraint":
			spec.Task.Placement.Constraints = []string{value}
		case "updating":
			s.UpdateStatus = &api.UpdateStatus{State: api.UpdateStatus_UPDATING}
		default:
			if spec.Annotations.Labels == nil {
				spec.Annotations.Labels = map[string]string{}
			}
			spec.Annotations.Labels["skep."+key] = value
		}
	}
}

// admit stores a service unless its affinity labels are refused.
func (w *world) admit(kind model.ChangeKind, s *api.Service) []string {
	before := w.state
	w.apply(model.Change{Kind: kind, Object: s})
	if err := affinity.Check(w.state, s); err != nil {
		w.state = before
		return []string{"refused: " + err.Error()}
	}
	w.schedule()
	return nil
}

func (w *world) addService(name string, settings []string) []string {
	s := &api.Service{Id: name, SpecVersion: new(api.Version), Spec: &api.ServiceSpec{
		Annotations: &api.Annotations{Name: name}, Mode: &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: 1}},
		Task: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: new(api.ContainerSpec)}, Placement: new(api.Placement)},
	}}
	configure(s, settings)
	if refusal := w.admit(model.Create, s); refusal != nil {
		return refusal
	}
	for slot := range s.GetSpec().GetReplicated().GetReplicas() {
		w.apply(model.Change{Kind: model.Create, Object: w.newTask(name, slot+1, "")})
	}
	w.schedule()
	return nil
}

func (w *world) newTask(service string, slot uint64, nodeID string) *api.Task {
	w.ids++
	t := orch.NewTask(w.state.Service(service), nil, slot, nodeID, api.TaskState_RUNNING, fmt.Sprintf("t%04d", w.ids), w.now)
	t.Status.State = api.TaskState_PENDING
	return t
}

func (w *world) named(name string) *api.Task {
	for t := range w.state.Tasks() {
		if model.SlotName(t) == name && !model.Terminal(t.GetStatus().GetState()) {
			return t
		}
	}
	w.Fatalf("no task %s", name)
	return nil
}

func (w *world) schedule() {
	for s := w.view().Scheduler(w.state.Tasks()); s.Pending(); {
		for _, c := range s.Schedule(w.now).Changes {
			t := model.Clone(c.Object.(*api.Task))
			t.Meta = w.state.Task(t.GetId()).GetMeta()
			if t.GetStatus().GetState() == api.TaskState_ASSIGNED {
				t.Status.State = api.TaskState_RUNNING
				w.checkApart(t)
			}
			w.apply(model.Change{Kind: model.Update, Object: t})
		}
	}
}

// checkApart fails if a task is placed beside one that it must avoid, or that must avoid it.
func (w *world) checkApart(t *api.Task) {
	avoids := func(a, b *api.Task) bool {
		return w.state.Service(a.GetServiceId()).GetSpec().GetAnnotations().GetLabels()[workload.ApartLabel] == b.GetServiceId()
	}
	for other := range w.state.TasksByNode(t.GetNodeId()) {
		if model.HoldsResources(other) && (avoids(t, other) || avoids(other, t)) {
			w.Fatalf("%s is placed beside %s", model.SlotName(t), model.SlotName(other))
		}
	}
}

func (w *world) replace(t *api.Task, nodeID string) {
	w.apply(model.Change{Kind: model.Remove, Object: t}, model.Change{Kind: model.Create, Object: w.newTask(t.GetServiceId(), t.GetSlot(), nodeID)})
}

func (w *world) carryOut(succeed bool) {
	for t := range w.state.Tasks() {
		switch target := workload.MoveTo(t); {
		case target == "":
		case succeed:
			w.replace(t, strings.TrimPrefix(target, workload.AnyNode))
		default:
			failed := w.newTask(t.GetServiceId(), t.GetSlot(), target)
			failed.DesiredState = api.TaskState_SHUTDOWN
			failed.Status = &api.TaskStatus{State: api.TaskState_REJECTED, Err: "no such image", Timestamp: timestamppb.New(w.now)}
			model.SetTaskLabel(failed, workload.MoveFailedLabel, target)
			w.apply(model.Change{Kind: model.Create, Object: failed},
				model.Change{Kind: model.Update, Object: workload.WithTaskLabel(t, workload.MoveToLabel, "")})
		}
	}
}

func (w *world) decide() (out []string) {
	plan := rebalance.Decide(w.view(), func(id string) time.Time { return w.joined[id] }, w.now)
	for _, c := range plan.Changes {
		t := c.Object.(*api.Task)
		out = append(out, fmt.Sprintf("%s on %s: %s", model.SlotName(t), t.GetNodeId(), cmp.Or(workload.MoveTo(t), "stays after all")))
	}
	w.apply(plan.Changes...)
	return out
}

func (w *world) rebalancing(names []string) rebalance.Rebalancing {
	services, named := slices.Collect(w.state.Services()), map[string]bool{}
	if len(names) > 0 {
		services = nil
	}
	for _, name := range names {
		services, named[name] = append(services, w.state.Service(name)), true
	}
	return rebalance.Rebalance(w.view(), services, named)
}

func (w *world) plan(names []string) (out []string) {
	r := w.rebalancing(names)
	for _, m := range slices.Concat(r.Running, r.Planned) {
		out = append(out, fmt.Sprintf("%s from %s to %s", model.SlotName(m.Task), m.Task.GetNodeId(), m.Target))
	}
	for _, s := range r.Skipped {
		out = append(out, fmt.Sprintf("skipped %s: %s", s.Service.GetId(), s.Reason))
	}
	return out
}

func (w *world) show() (out []string) {
	byNode := map[string][]string{}
	for t := range w.state.Tasks() {
		if model.HoldsResources(t) {
			byNode[t.GetNodeId()] = append(byNode[t.GetNodeId()], model.SlotName(t))
		} else if t.GetStatus().GetState() == api.TaskState_PENDING {
			out = append(out, model.SlotName(t)+": "+t.GetStatus().GetErr())
		}
	}
	for _, id := range slices.Sorted(maps.Keys(byNode)) {
		slices.Sort(byNode[id])
		out = append(out, id+": "+strings.Join(byNode[id], " "))
	}
	rules := affinity.Of(w.state)
	for s := range w.state.Services() {
		for _, v := range rebalance.Violations(w.state, rules, s) {
			out = append(out, strings.TrimSuffix(model.SlotName(v.Task)+" "+v.Text+"; "+v.Fixed, "; "))
		}
		for _, note := range rebalance.Notes(w.state, rules, s) {
			out = append(out, s.GetId()+": "+note)
		}
	}
	return out
}

// TestRebalancingEnds builds random swarms. Moving ends, and a second pass moves nothing. The world checks
// skep.apart at every placement.
func TestRebalancingEnds(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(t)
		pick := func(what string, from ...string) string { return rapid.SampledFrom(from).Draw(t, what) }
		addNodes := func(prefix string) {
			for i := range rapid.IntRange(1, 4).Draw(t, "nodes") {
				w.run([]string{"node", prefix + strconv.Itoa(i), "zone=" + pick("zone", "a", "b", "c"), "rack=" + pick("rack", "1", "2")})
			}
		}
		addNodes("old")
		for i := range rapid.IntRange(1, 5).Draw(t, "services") {
			w.run(strings.Fields(fmt.Sprintf("service s%d rebalance=true replicas=%d %s %s %s", i, rapid.IntRange(1, 7).Draw(t, "replicas"),
				pick("order", "", "start-first"), pick("placement", "", "spread=zone", "spread=zone spread=rack", "constraint=node.labels.rack==1"),
				pick("affinity", "", "", "apart=s0", "apart=s1", "with=s0", "with=s2"))))
		}
		addNodes("new")
		w.run([]string{"wait", "1h"})
		for round := 0; len(w.decide()) > 0; round++ {
			if w.run([]string{"finish"}); round > 100 {
				t.Fatalf("moving does not end: %q", w.show())
			}
		}
		if again := w.rebalancing(nil); len(again.Planned)+len(again.Running) > 0 {
			t.Fatalf("a second pass would move %q in %q", w.plan(nil), w.show())
		}
	})
}
