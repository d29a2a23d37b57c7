package timeline

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
)

func (d *deriver) task(old, t *api.Task) {
	if old == nil || t.GetServiceId() == "" || model.Terminal(old.GetStatus().GetState()) || old.GetDesiredState() > api.TaskState_COMPLETE {
		return // the end of a task that was being stopped is no news
	}
	switch t.GetStatus().GetState() { //nolint:exhaustive // other states have no events
	case api.TaskState_COMPLETE:
		d.completed(t)
	case api.TaskState_FAILED, api.TaskState_REJECTED:
		about := aboutService(t.GetServiceAnnotations())
		about.Node = model.NodeName(d.state.Node(t.GetNodeId()))
		about.MemoryHolders, about.Shortage = reason.OfTask(t).MemoryHolders, shortageOf(reason.OfTask(t))
		d.add(about, taskFailed, Error, "Task of %s failed%s: %s", about.GetService(), onNode(about), whyFailed(t.GetStatus()))
		if diedInCrash(t) {
			d.outage(old, d.undisturbedSince(old))
		}
	}
}

// lostTasks notes the tasks of a node that has just been presumed dead. Their own records do not show the loss: they keep
// their desired state next to their replacements, in case the node returns.
func (d *deriver) lostTasks(n *api.Node) {
	for t := range d.state.TasksByNode(n.GetId()) {
		// The state may already include the orchestrator's reaction.
		stoppedSince := t.GetDesiredState() == api.TaskState_SHUTDOWN && t.GetMeta().GetVersion().GetIndex() > n.GetMeta().GetVersion().GetIndex()
		if t.GetServiceId() == "" || model.Terminal(t.GetStatus().GetState()) || t.GetDesiredState() > api.TaskState_COMPLETE && !stoppedSince {
			continue
		}
		about, code := aboutService(t.GetServiceAnnotations()), tasksLost
		about.Node = model.NodeName(n)
		if d.movable(t) {
			code = tasksRescheduled
		}
		d.add(about, code, Warning, "")
		if !reason.OfNode(n).Has(reason.ShutDown) {
			d.outage(t, d.at)
		}
	}
}

func onNode(e *skepv1.Event) string {
	if e.GetNode() == "" {
		return ""
	}
	return " on " + e.GetNode()
}

// movable reports whether another node can take over from a task whose node is lost.
func (d *deriver) movable(t *api.Task) bool {
	return t.GetSlot() > 0 && model.RestartCondition(t.GetSpec()) != api.RestartPolicy_NONE &&
		!volumes.Tracked(d.state.Service(t.GetServiceId()).GetSpec())
}

// whyFailed describes the failure of a task without the output of its container, so that repeats have the same text.
func whyFailed(status *api.TaskStatus) string {
	text := reason.ErrorWithoutOutput(status)
	rest, exited := strings.CutPrefix(text, "task: non-zero exit (")
	code, rest, _ := strings.Cut(rest, ")")
	switch r := reason.OfStatus(status); {
	case status.GetState() == api.TaskState_REJECTED:
		return strings.TrimSuffix("rejected: "+text, ": ")
	case r.Has(reason.Unhealthy) && r.Has(reason.OutOfMemory):
		return "health check failed; a process was killed: " + lifecycle.OutOfMemory(r.MemoryLimit, r.Has(reason.NodeOutOfMemory))
	case r.Has(reason.Unhealthy):
		return "health check failed"
	case !exited:
		return cmp.Or(strings.TrimPrefix(text, "task: "), "the cause is unknown")
	case strings.HasPrefix(rest, ": "):
		return rest[2:]
	default:
		return "exit code " + code + rest
	}
}

// completed notes the success of a job without a schedule, once its last task has completed.
func (d *deriver) completed(t *api.Task) {
	service := d.state.Service(t.GetServiceId())
	if spec := service.GetSpec(); !model.IsJob(spec) || workload.HasRuns(spec) || slices.Contains(d.succeeded, service) {
		return
	}
	var done uint64
	for other := range d.state.TasksByService(service.GetId()) {
		switch state := other.GetStatus().GetState(); {
		case other.GetJobIteration().GetIndex() != t.GetJobIteration().GetIndex():
		case !model.Terminal(state):
			return
		case state == api.TaskState_COMPLETE:
			done++
		}
	}
	if done >= service.GetSpec().GetReplicatedJob().GetTotalCompletions() {
		d.succeeded = append(d.succeeded, service)
		d.add(aboutService(t.GetServiceAnnotations()), "job-succeeded", Info, "Job %s succeeded", model.NameOf(service))
	}
}

// groupTasks joins the events for the tasks of a service that were on lost nodes, and writes their text.
func groupTasks(events []*skepv1.Event) []*skepv1.Event {
	type key struct{ code, service string }
	type group struct {
		event *skepv1.Event
		tasks int
		nodes map[string]bool
	}
	var out []*skepv1.Event
	groups := map[key]*group{}
	for _, e := range events {
		if e.GetType() != tasksRescheduled && e.GetType() != tasksLost {
			out = append(out, e)
			continue
		}
		k := key{e.GetType(), e.GetService()}
		if groups[k] == nil {
			groups[k], out = &group{event: e, nodes: map[string]bool{}}, append(out, e)
		}
		g := groups[k]
		g.tasks++
		g.nodes[e.GetNode()] = true
		tasks, from, verb := "Task", e.GetNode(), "rescheduled from"
		if g.tasks > 1 {
			tasks = fmt.Sprint(g.tasks, " tasks")
		}
		if len(g.nodes) > 1 {
			from, g.event.Node = fmt.Sprint(len(g.nodes), " nodes"), ""
		}
		if e.GetType() == tasksLost {
			verb = "lost with"
		}
		g.event.Text = oneLine(fmt.Sprintf("%s of %s %s %s", tasks, e.GetService(), verb, from))
	}
	return out
}
