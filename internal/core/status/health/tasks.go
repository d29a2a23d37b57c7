package health

import (
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/status/timeline"
)

// oomNotice is how long an OOM kill in a task that keeps running is a problem. `skep explain` keeps the note longer.
const oomNotice = 10 * time.Minute

// reports yields the reports of the nodes that are ready, by node id. Those of others are out of date.
func (e *evaluation) reports() iter.Seq2[*api.Node, *skepv1.NodeReport] {
	return func(yield func(*api.Node, *skepv1.NodeReport) bool) {
		all := e.Observed.GetReports()
		for _, id := range slices.Sorted(maps.Keys(all)) {
			if n := e.State.Node(id); n.GetStatus().GetState() == api.NodeStatus_READY && !yield(n, all[id]) {
				return
			}
		}
	}
}

// taskFaults yields what nodes report about their own running tasks.
func (e *evaluation) taskFaults() iter.Seq2[*api.Task, *skepv1.TaskFault] {
	return func(yield func(*api.Task, *skepv1.TaskFault) bool) {
		for n, report := range e.reports() {
			for _, f := range report.GetTasks() {
				if t := e.State.Task(f.GetTaskId()); t.GetNodeId() == n.GetId() && e.runs(t) && !yield(t, f) {
					return
				}
			}
		}
	}
}

func (e *evaluation) faultText(f *skepv1.TaskFault) string {
	switch f.GetKind() {
	case skepv1.TaskFault_KIND_HEALTH_CHECK:
		return strings.TrimSuffix("the health check is failing: "+f.GetDetail(), ": ")
	case skepv1.TaskFault_KIND_OUT_OF_MEMORY:
		return "a process was killed: " + f.GetDetail() + timeline.HeldBy(e.State, f.GetMemoryHolders())
	case skepv1.TaskFault_KIND_LOG_SERVER:
		return "logs do not reach the log server: " + f.GetDetail() + ". The node keeps them until its log files rotate"
	case skepv1.TaskFault_KIND_NOT_LISTENING:
		return closedPortText(f)
	case skepv1.TaskFault_KIND_VOLUME_FULL:
		return f.GetDetail() + ", so writes fail or soon will: delete files, or enlarge the disk"
	case skepv1.TaskFault_KIND_DOCKER_WRITER:
		return e.dockerWriterText(f)
	default:
		return f.GetDetail()
	}
}

// taskProblems reports failing health checks, OOM-killed processes, unreachable log servers and full disks of volumes.
func taskProblems(e *evaluation) []*skepv1.Problem {
	var unhealthy, killed, unlogged, full Groups
	details := map[string]string{} // the output of health checks differs between the tasks of a service
	for t, f := range e.taskFaults() {
		name, since := t.GetServiceAnnotations().GetName(), timeOf(f.GetSince())
		switch kind := f.GetKind(); {
		case kind == skepv1.TaskFault_KIND_HEALTH_CHECK && e.lasted(since, Grace):
			unhealthy.Add(name, name, since)
			if e.OmitOutput {
				f = &skepv1.TaskFault{Kind: kind}
			}
			details[name] = e.faultText(f)
		case kind == skepv1.TaskFault_KIND_OUT_OF_MEMORY && !e.lasted(since, oomNotice):
			killed.Add(e.faultText(f), name, since)
		case kind == skepv1.TaskFault_KIND_LOG_SERVER && e.lasted(since, Grace):
			unlogged.Add(e.faultText(f), name, since)
		case kind == skepv1.TaskFault_KIND_VOLUME_FULL:
			full.Add("on node "+model.NodeName(e.State.Node(t.GetNodeId()))+", "+e.faultText(f), name, since)
		}
	}
	describe := func(text string, names []string) *skepv1.Problem {
		return &skepv1.Problem{Text: subject("service", names) + ": " + text, Command: "skep explain " + names[0]}
	}
	return slices.Concat(
		unhealthy.Problems(Type{problemcode.HealthCheckFailing, Impaired, OfServices}, func(name string, names []string) *skepv1.Problem {
			return describe(details[name], names)
		}),
		killed.Problems(Type{problemcode.ProcessOutOfMemory, Soon, OfServices}, describe),
		full.Problems(Type{problemcode.VolumeDiskFull, Soon, OfServices}, describe),
		unlogged.Problems(Type{problemcode.LogServerUnreachable, Soon, OfServices}, describe))
}

// taskNotes describes the faults of a service's serving tasks, and of those that they have replaced.
func (e *evaluation) taskNotes(v *service) []string {
	list := v.addressWarnings()
	if text := v.killedNote(func(*api.Task) bool { return true }); text != "" {
		list = append(list, text)
	}
	for t, f := range e.taskFaults() {
		if t.GetServiceId() == v.GetId() && len(list) < MaxNamed {
			list = append(list, fmt.Sprintf("task %s on %s: %s",
				strings.TrimSuffix(model.TaskName(t), "."+t.GetId()), model.NodeName(e.State.Node(t.GetNodeId())), e.faultText(f)))
		}
	}
	return list
}
