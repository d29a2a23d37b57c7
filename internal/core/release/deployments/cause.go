package deployments

import (
	"cmp"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/printable"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// This file says in one sentence why a deployment has failed. Notifications have it, so it quotes no output and no value.

// maxCause bounds that sentence, in bytes.
const maxCause = 250

// NoteCause adds to the summary of a failed deployment why the first of its services has failed. run may be nil.
func NoteCause(s *store.Snapshot, d *skepv1.DeploymentSummary, run *skepv1.Deployment) {
	if !IsFailure(d.GetState()) {
		return
	}
	for _, deployed := range run.GetServices() {
		if service := s.Service(deployed.GetServiceId()); service != nil {
			if cause := failureOf(s, service, deployed.GetRolloutId()); cause != "" {
				d.Cause = shorten("service "+deployed.GetName()+": "+printable.Line(cause), maxCause)
				return
			}
		}
	}
}

// failureOf returns why a rollout of a service has failed, or "".
func failureOf(s *store.Snapshot, service *api.Service, id uint64) string {
	for _, r := range rollout.Of(s, service).GetRollouts() {
		if r.GetId() != id || r.GetPhase() == skepv1.Rollout_PHASE_SUCCEEDED && !workload.RunsToCompletion(service.GetSpec()) {
			continue
		}
		c := rollout.WithoutOutput(r).GetCause()
		if text := cmp.Or(c.GetDetail(), c.GetError()); text != "" && c.GetCode() != skepv1.RolloutCause_CODE_STACK {
			return text
		}
		for t := range s.TasksByService(service.GetId()) {
			if rollout.Owns(r, t) && t.GetStatus().GetErr() != "" && t.GetStatus().GetState() != api.TaskState_SHUTDOWN {
				return reason.ErrorWithoutOutput(t.GetStatus())
			}
		}
	}
	return ""
}

// Cause returns why a deployment has not succeeded, or "" if that cannot be said without its log.
func Cause(d *skepv1.DeploymentSummary) string {
	return cmp.Or(d.GetCause(), render(sentenceOf(d.GetFailure().GetCode()).cause, d.GetFailure()))
}
