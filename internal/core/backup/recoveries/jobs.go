package recoveries

import (
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// AwaitedBy returns the name of a service whose recovery the schedule of a job waits for, or "". That is the job
// itself, or another service of its stack. The services without a stack count as one.
func AwaitedBy(s *store.Snapshot, job *api.Service) (name string) {
	r := Get(s)
	if r == nil {
		return ""
	}
	s = s.Whole()
	stack, began := stackOf(job), r.GetStartedAt().AsTime()
	for service := range s.Services() {
		if stackOf(service) != stack || name != "" && model.NameOf(service) > name {
			continue
		}
		spec := service.GetSpec()
		isHeld := len(Awaited(s, r, spec, 0)) > 0 || ImageOf(r, spec, IsDue) != nil
		isServer := !workload.RunsToCompletion(spec) && (spec.GetReplicated() == nil || model.Replicas(spec) > 0)
		isHeldJob := service.GetId() == job.GetId() && isHeld
		if isHeldJob || isServer && (isHeld || awaitsStart(s, service, began)) {
			name = model.NameOf(service)
		}
	}
	return name
}

func stackOf(service *api.Service) string {
	return stackname.Key(stackname.OfService(service.GetSpec().GetAnnotations()))
}

// awaitsStart reports whether a service from before a recovery should have a task, and none has run since. One that has
// failed or cannot start counts, so that a broken service stops no schedule.
func awaitsStart(s *store.Snapshot, service *api.Service, began time.Time) (awaits bool) {
	if service.GetMeta().GetCreatedAt().AsTime().After(began) {
		return false
	}
	for t := range s.TasksByService(service.GetId()) {
		state := t.GetStatus().GetState()
		runs := state == api.TaskState_RUNNING && model.NodeReady(s.Node(t.GetNodeId()))
		hasEnded := state == api.TaskState_COMPLETE || state == api.TaskState_FAILED || state == api.TaskState_SHUTDOWN
		if runs || hasEnded && t.GetStatus().GetContainer().GetContainerId() != "" && model.StatusTime(t).After(began) {
			return false
		}
		isRejected := state == api.TaskState_REJECTED && model.StatusTime(t).After(began)
		lacksNode := state == api.TaskState_PENDING && t.GetDesiredState() <= api.TaskState_RUNNING && t.GetStatus().GetErr() != "" &&
			!reason.OfTask(t).Has(reason.VolumesHeld)
		if isRejected || lacksNode {
			return false
		}
		awaits = awaits || t.GetDesiredState() <= api.TaskState_RUNNING
	}
	return awaits
}
