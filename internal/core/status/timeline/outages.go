package timeline

import (
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/core/task/orch"
)

// ServiceOutage is the type of the event of a service that the loss of a node has left without a running task. It is
// derived from the change itself, because a failover can be over before anything evaluates the swarm's health.
const ServiceOutage = "service-outage"

// outage notes that a running task was lost with its node, if it was the last one of its service. An outage that the
// timeline has recorded since a time is the same one.
func (d *deriver) outage(lost *api.Task, since time.Time) {
	service := d.state.Service(lost.GetServiceId())
	if service == nil || workload.RunsToCompletion(service.GetSpec()) ||
		lost.GetStatus().GetState() != api.TaskState_RUNNING {
		return
	}
	for t := range d.state.TasksByService(service.GetId()) {
		if t.GetNodeId() != lost.GetNodeId() && t.GetDesiredState() <= api.TaskState_RUNNING && orch.Runs(t, d.state.Node(t.GetNodeId())) {
			return
		}
	}
	about := aboutService(service.GetSpec().GetAnnotations())
	about.Node = model.NodeName(d.state.Node(lost.GetNodeId()))
	known := Query{Type: ServiceOutage, Service: about.GetService(), Node: about.GetNode(), Since: since, Limit: 1}
	for _, e := range d.entries {
		if known.matches(e.Event) {
			return
		}
	}
	if len(List(d.state, known)) == 0 {
		d.add(about, ServiceOutage, Error, "Service %s lost its last running task with node %s", about.GetService(), about.GetNode())
	}
}

// diedInCrash reports whether a task has ended because its node restarted without shutting down.
func diedInCrash(t *api.Task) bool {
	return reason.OfTask(t).Has(reason.NodeFault) && !strings.HasSuffix(t.GetStatus().GetErr(), lifecycle.NodeShutDown)
}

// reportDelay is how long after its return a node may take to report the tasks that it was lost with.
const reportDelay = 2 * time.Minute

// undisturbedSince returns since when a running task and its node have been up, as far as the timeline knows, apart
// from an absence that has just ended.
func (d *deriver) undisturbedSince(t *api.Task) time.Time {
	since := model.StatusTime(t)
	for _, back := range List(d.state, Query{Type: nodeBack, Node: model.NodeName(d.state.Node(t.GetNodeId())), Since: since}) {
		if at := back.GetTime().AsTime(); d.at.Sub(at) > reportDelay {
			return at
		}
	}
	return since
}
