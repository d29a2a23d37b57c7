package orch

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"pgregory.net/rapid"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/task/restartdelay"
	"github.com/skep-dev/skep/internal/core/task/rollout"
	"github.com/skep-dev/skep/internal/sim/golden"
)

// TestStories runs the scripts in testdata. The commands are the methods of story;
// testdata/README explains them.
func TestStories(t *testing.T) {
	golden.Stories(t, func(t *testing.T) golden.Executor {
		t.Helper()
		s := newStory(t)
		s.broken = func(format string, args ...any) {
			t.Helper()
			t.Fatalf("line %d: %s\n%s", s.line, fmt.Sprintf(format, args...), strings.Join(s.events, "\n"))
		}
		return func(line int, words []string) []string {
			s.line = line
			s.run(words)
			events := s.events
			s.events = nil
			return events
		}
	})
}

type story struct {
	rapid.TB
	*world

	start time.Time
	line  int
}

func newStory(t rapid.TB) *story {
	w := newWorld(nil)
	return &story{TB: t, world: w, start: w.now}
}

// run executes one command.
func (s *story) run(words []string) {
	s.Helper()
	if len(words) == 0 {
		s.Fatalf("line %d: no command", s.line)
	}
	args := words[1:]
	switch words[0] {
	case "nodes":
		for _, id := range args {
			s.addNode(id)
		}
	case "node":
		s.node(args[0], args[1:])
	case "image":
		s.image(args[0], args[1:])
	case "history":
		s.cluster.Spec = &api.ClusterSpec{
			Orchestration: &api.OrchestrationConfig{TaskHistoryRetentionLimit: int64(s.number(args[0]))},
		}
	case "limit":
		s.limit = int(s.number(args[0]))
	case "most":
		s.most = nil
		if args[0] != "any" {
			s.most = new(s.number(args[0]))
		}
	case "service":
		service := &api.Service{Spec: &api.ServiceSpec{
			Annotations: &api.Annotations{Name: serviceID},
			Mode:        &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: 1}},
			Task:        &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{Image: "a"}}},
		}}
		s.set(service.Spec, args)
		s.create(service)
	case "edit":
		s.edit(func(spec *api.ServiceSpec) { s.set(spec, args) })
	case "clock":
		s.ahead += s.duration(args[0])
	case "hold":
		s.hold = strings.Join(args, " ")
	case "leader":
		s.ahead += s.duration(args[0])
		s.lead()
	case "rollback":
		s.rollback()
	case "evict":
		s.editTask(args[0], func(t *api.Task) {
			t.DesiredState = api.TaskState_SHUTDOWN
			model.SetTaskLabel(t, workload.EvictedLabel, "true")
		})
	case "move":
		s.editTask(args[0], func(t *api.Task) { model.SetTaskLabel(t, workload.MoveToLabel, args[1]) })
	case "unready":
		s.editTask(args[0], func(t *api.Task) { t.Status.Err = workload.NotReady + ": connection refused" })
	case "refuse":
		code := map[string]reason.Code{"memory": reason.NoMemoryToOverlap, "volume": reason.VolumeForbidsOverlap}[args[1]]
		s.editTask(args[0], func(t *api.Task) { reason.SetError(t.Status, "the old task must stop first", reason.New(code)) })
	case "command":
		state := api.TaskState(s.enum(api.TaskState_value, strings.ToUpper(args[0])))
		s.commands = []*api.Task{{Id: "command", NodeId: "n1", DesiredState: api.TaskState_COMPLETE, Status: &api.TaskStatus{State: state}}}
	case "occupied":
		s.occupied = args[0] == "true"
	case "traffic":
		if s.traffic == nil {
			s.traffic = map[string]Traffic{}
		}
		s.traffic[args[0]] = Traffic{Requests: s.number(args[1]), Errors: s.number(args[2])}
	case "responses":
		s.respond(args[0], uint32(s.number(args[1])), uint32(s.number(args[2])))
	case "sibling":
		s.siblingRestarts = args[0] == "restarts"
	case "promote":
		s.command(rollout.Promote)
		s.logEvent("service updating: %s", rollout.Message(s.rollout()))
	case "pause":
		s.command(func(r *skepv1.Rollout) bool { return rollout.Pause(r, "ann") })
	case "abandon":
		s.command(func(r *skepv1.Rollout) bool { rollout.Abandon(r); return true })
	case "resume":
		s.command(rollout.Resume)
	case "force":
		s.command(rollout.Force)
	case "verdicts":
		s.verdicts = true
	case "forget":
		s.rollouts = nil
	case "remove":
		s.remove()
	case "wait":
		s.wait(s.duration(args[0]))
		return
	case "show":
		s.show()
		return
	default:
		s.Fatalf("line %d: unknown command %s", s.line, words[0])
	}
	s.wait(0)
}

// respond records the last responses of one URL for the spec versions of the tasks with an image.
func (s *story) respond(img string, count, failures uint32) {
	if s.responses == nil {
		s.responses = map[uint64]*skepv1.RouteResponses{}
	}
	o := &skepv1.Outcomes{Count: count, Failures: 1<<failures - 1}
	for _, t := range s.tasks {
		if version := t.GetSpecVersion().GetIndex(); image(t) == img {
			s.responses[version] = &skepv1.RouteResponses{
				SpecVersion: version, Route: "web.test", Outcomes: o, Urls: []*skepv1.URLResponses{{Outcomes: o, Worked: failures < count}},
			}
		}
	}
}

// editTask changes the task with a name.
func (s *story) editTask(name string, edit func(*api.Task)) {
	for _, t := range s.tasks {
		if s.names[t.GetId()] == name {
			t = model.Clone(t)
			edit(t)
			s.apply([]model.Change{{Kind: model.Update, Object: t}}, true)
		}
	}
}

// wait lets time pass and puts the time before each thing that happens.
func (s *story) wait(d time.Duration) {
	end := s.now.Add(d)
	var out []string
	last := ""
	for {
		s.settle()
		at := s.now.Sub(s.start).String()
		for _, e := range s.events {
			if at == last {
				out = append(out, fmt.Sprintf("%7s  %s", "", e))
			} else {
				out = append(out, fmt.Sprintf("%7s  %s", at, e))
			}
			last = at
		}
		s.events = nil
		next := model.Earlier(s.wake, s.agentsWake())
		for _, at := range s.nodeAt {
			next = model.Earlier(next, at)
		}
		if next.IsZero() || next.After(end) {
			s.now = end
			s.events = out
			return
		}
		if !next.After(s.now) {
			s.Fatalf("line %d: time stands still at %v", s.line, s.now.Sub(s.start))
		}
		s.now = next
	}
}

// show prints the service, then each place: what it has and, in brackets, had.
func (s *story) show() {
	if s.service != nil {
		line := "service of " + s.service.GetSpec().GetTask().GetContainer().GetImage()
		if u := s.service.GetUpdateStatus(); u != nil {
			line += ", " + strings.ToLower(u.GetState().String()) + ": " + u.GetMessage()
		}
		s.logEvent("%s", line)
	}
	tasks := newWork(s.view(), s.own()).tasks
	var places []string
	has := make(map[string][]string)
	for _, i := range tasks {
		place := s.place(i.Task)
		if !slices.Contains(places, place) {
			places = append(places, place)
		}
		text := fmt.Sprintf("%s %s %s", i.GetId(), image(i.Task), model.StateName(i.GetStatus().GetState()))
		if i.GetNodeId() != "" {
			text += " on " + i.GetNodeId()
		}
		switch {
		case i.stopped():
			text = "(" + text + ")"
		case role(i.Task) != "" && i.GetDesiredState() <= api.TaskState_RUNNING:
			text += role(i.Task)
		case i.GetDesiredState() == api.TaskState_READY:
			text += ", held back"
		case i.GetDesiredState() > api.TaskState_COMPLETE:
			text += ", to " + model.StateName(i.GetDesiredState())
		}
		has[place] = append(has[place], text)
	}
	slices.Sort(places)
	for _, place := range places {
		s.logEvent("%s", strings.Join(has[place], "; "))
	}
	for _, n := range s.ask().Notes {
		if n.Move {
			n.Text = "is to move: " + n.Text
		}
		s.logEvent("%s: %s", n.Subject, n.Text)
	}
	if len(s.events) == 0 {
		s.logEvent("nothing is left")
	}
}

// node changes a node: its state, its availability or a label.
func (s *story) node(id string, args []string) {
	s.Helper()
	for _, arg := range args {
		key, value, isLabel := strings.Cut(arg, "=")
		state, isState := api.NodeStatus_State_value[strings.ToUpper(arg)]
		availability, isAvailability := api.NodeSpec_Availability_value[strings.ToUpper(arg)]
		switch {
		case arg == "held":
			s.editNode(id, func(n *api.Node) {
				n.Status = &api.NodeStatus{State: api.NodeStatus_DOWN, Message: HeldMessage}
			})
		case arg == "expired":
			s.editNode(id, func(n *api.Node) {
				n.Status = &api.NodeStatus{State: api.NodeStatus_DOWN, Message: "heartbeat failure" + nodespec.LeasesOver}
			})
			for _, t := range s.tasks {
				if t.GetNodeId() == id && !model.Terminal(t.GetStatus().GetState()) && fenced(s.service) {
					s.crashed[t.GetId()] = true
					delete(s.containers, t.GetId())
				}
			}
		case arg == "crashed":
			for _, t := range s.tasks {
				if t.GetNodeId() == id && !model.Terminal(t.GetStatus().GetState()) {
					s.crashed[t.GetId()] = true
					delete(s.containers, t.GetId())
				}
			}
		case arg == "restarted":
			s.node(id, []string{"crashed"})
			for _, t := range s.tasks {
				if t.GetNodeId() == id && !model.Terminal(t.GetStatus().GetState()) {
					s.rebooted = append(s.rebooted, t.GetId())
				}
			}
		case key == "boot":
			s.editNode(id, func(n *api.Node) {
				n.Description = &api.NodeDescription{Engine: &api.EngineDescription{Labels: map[string]string{restartdelay.BootLabel: value}}}
			})
		case arg == "docker":
			s.editNode(id, func(n *api.Node) {
				n.Description = &api.NodeDescription{Engine: &api.EngineDescription{EngineVersion: "29.0.0"}}
			})
		case arg == "upgraded":
			labels := map[string]string{feature.LevelLabel: strconv.Itoa(int(feature.LevelNewest))}
			s.editNode(id, func(n *api.Node) {
				n.Description = &api.NodeDescription{Engine: &api.EngineDescription{Labels: labels}}
			})
		case arg == cannotPrepare, arg == cannotLaunch:
			s.faulty[id] = arg
		case arg == "reports-fault":
			s.editNode(id, func(n *api.Node) { setStartFault(n, "it has no OCI runtime") })
		case arg == "repaired":
			delete(s.faulty, id)
			s.editNode(id, func(n *api.Node) { setStartFault(n, "") })
		case arg == "gone":
			s.removeNode(id)
		case arg == "deaf", arg == "hears":
			s.deaf[id] = arg == "deaf"
		case isLabel:
			s.editNode(id, func(n *api.Node) { label(n.Spec.Annotations, key, value) })
		case isState:
			s.editNode(id, func(n *api.Node) { n.Status = &api.NodeStatus{State: api.NodeStatus_State(state)} })
		case isAvailability:
			s.editNode(id, func(n *api.Node) { n.Spec.Availability = api.NodeSpec_Availability(availability) })
		default:
			s.Fatalf("line %d: unknown %s", s.line, arg)
		}
	}
}

// image sets how an image's containers behave.
func (s *story) image(name string, args []string) {
	s.Helper()
	b := behaviour{prepare: time.Second, stop: time.Second, end: api.TaskState_RUNNING}
	for _, arg := range args {
		key, value, _ := strings.Cut(arg, "=")
		switch key {
		case "prepare":
			b.prepare = s.duration(value)
		case "stop":
			b.stop = s.duration(value)
		case "fails":
			b.end, b.after = api.TaskState_FAILED, s.duration(value)
		case "completes":
			b.end, b.after = api.TaskState_COMPLETE, s.duration(value)
		case "unready":
			b.end = api.TaskState_STARTING
		case "rejected":
			b.after = -1
		default:
			s.Fatalf("line %d: unknown %s", s.line, key)
		}
	}
	s.images[name] = b
}

// set edits a spec.
func (s *story) set(spec *api.ServiceSpec, args []string) {
	s.Helper()
	for _, arg := range args {
		key, value, _ := strings.Cut(arg, "=") // a constraint has more of these
		if of, key, ok := strings.Cut(key, "."); ok {
			s.setPart(spec, of, key, value)
			continue
		}
		switch key {
		case "image":
			spec.Task.GetContainer().Image = value
		case "force":
			spec.Task.ForceUpdate++
		case "constraint":
			spec.Task.Placement = &api.Placement{Constraints: []string{value}}
		case "max":
			spec.Task.Placement = &api.Placement{MaxReplicas: s.number(value)}
		case "grace":
			spec.Task.GetContainer().StopGracePeriod = durationpb.New(s.duration(value))
		case "mount":
			kind := api.Mount_Type(s.enum(api.Mount_Type_value, strings.ToUpper(value)))
			spec.Task.GetContainer().Mounts = []*api.Mount{{Type: kind, Source: "data", Target: "/data"}}
		case "group":
			spec.Task.GetContainer().Mounts = []*api.Mount{{Type: api.Mount_CLUSTER, Source: volumespec.GroupPrefix + value, Target: "/data"}}
		case "stay":
			label(spec.Annotations, volumespec.StayLabel, value)
		case "min-ready", "ready", "run-once", "https", "deploy-defaults", "move":
			label(spec.Annotations, "skep."+key, value)
		case "canary":
			label(spec.Annotations, workload.CanaryLabel, value)
			s.canaries = true
		case "fence":
			label(spec.Annotations, FenceLabel, value)
		case "replicas":
			spec.Mode = &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: s.number(value)}}
		case "global":
			spec.Mode = &api.ServiceSpec_Global{Global: &api.GlobalService{}}
		case "globaljob":
			spec.Mode = &api.ServiceSpec_GlobalJob{GlobalJob: &api.GlobalJob{}}
		case "job": // job=COMPLETIONS/CONCURRENT
			total, most, _ := strings.Cut(value, "/")
			spec.Mode = &api.ServiceSpec_ReplicatedJob{ReplicatedJob: &api.ReplicatedJob{
				TotalCompletions: s.number(total), MaxConcurrent: s.number(most),
			}}
		default:
			s.Fatalf("line %d: unknown %s", s.line, key)
		}
	}
}

func (s *story) setPart(spec *api.ServiceSpec, of, key, value string) {
	s.Helper()
	if of == "restart" {
		if spec.Task.Restart == nil {
			spec.Task.Restart = &api.RestartPolicy{Condition: api.RestartPolicy_ANY}
		}
		s.setRestart(spec.Task.Restart, key, value)
		return
	}
	config := &spec.Update
	if of == "rollback" {
		config = &spec.Rollback
	}
	if *config == nil {
		*config = &api.UpdateConfig{Parallelism: 1}
	}
	c := *config
	upper := strings.ReplaceAll(strings.ToUpper(value), "-", "_")
	switch key {
	case "parallelism":
		c.Parallelism = s.number(value)
	case "delay":
		c.Delay = durationpb.New(s.duration(value))
	case "monitor":
		c.Monitor = durationpb.New(s.duration(value))
	case "action":
		c.FailureAction = api.UpdateConfig_FailureAction(s.enum(api.UpdateConfig_FailureAction_value, upper))
	case "order":
		c.Order = api.UpdateConfig_UpdateOrder(s.enum(api.UpdateConfig_UpdateOrder_value, upper))
	case "ratio":
		ratio, err := strconv.ParseFloat(value, 32)
		if err != nil {
			s.Fatalf("line %d: %v", s.line, err)
		}
		c.MaxFailureRatio = float32(ratio)
	default:
		s.Fatalf("line %d: unknown %s.%s", s.line, of, key)
	}
}

func (s *story) setRestart(r *api.RestartPolicy, key, value string) {
	s.Helper()
	switch key {
	case "condition":
		upper := strings.ReplaceAll(strings.ToUpper(value), "-", "_")
		r.Condition = api.RestartPolicy_RestartCondition(s.enum(api.RestartPolicy_RestartCondition_value, upper))
	case "delay":
		r.Delay = durationpb.New(s.duration(value))
	case "attempts":
		r.MaxAttempts = s.number(value)
	case "window":
		r.Window = durationpb.New(s.duration(value))
	default:
		s.Fatalf("line %d: unknown restart.%s", s.line, key)
	}
}

func (s *story) number(text string) uint64 {
	s.Helper()
	n, err := strconv.ParseUint(text, 10, 32)
	if err != nil {
		s.Fatalf("line %d: %v", s.line, err)
	}
	return n
}

func (s *story) duration(text string) time.Duration {
	s.Helper()
	d, err := time.ParseDuration(text)
	if err != nil {
		s.Fatalf("line %d: %v", s.line, err)
	}
	return d
}

func (s *story) enum(values map[string]int32, name string) int32 {
	s.Helper()
	v, ok := values[name]
	if !ok {
		s.Fatalf("line %d: unknown %s", s.line, name)
	}
	return v
}
