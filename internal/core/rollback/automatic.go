package rollback

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/deployments"
	"github.com/skep-dev/skep/internal/core/history"
	"github.com/skep-dev/skep/internal/core/lifecycle"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file decides what follows a failed deployment without a user.

// Return is a service that returns to its previous spec, with the names of the secrets that get their previous values.
type Return struct {
	Service *api.Service
	Secrets []string
}

// AfterFailure divides the services that still have the specs of a failed commit into those that return, and those that
// stay. run is the leader's deployment.
func AfterFailure(s *store.Snapshot, d *skepv1.DeploymentSummary, run *skepv1.Deployment) (back []Return, kept []*skepv1.KeptService) {
	failed := map[string]bool{}
	for service := range s.ServicesOfStack(d.GetStack()) {
		earlier := service.GetPreviousSpec()
		if earlier == nil { // as after its own automatic rollback
			earlier = service.GetSpec()
		}
		addFailedValues(failed, s, service, earlier)
	}
	// The label skep.rollback returns these before the verdict, which must not say that they stay.
	_, companions := history.Companions(s, d.GetStack())
	for _, change := range history.ChangesOf(s, d.GetStack(), deployments.Revisions(d)) {
		service := change.Service
		if reason := whyKept(change, run); reason != "" && !slices.Contains(companions, service) {
			kept = append(kept, &skepv1.KeptService{Name: change.Name, Reason: reason})
			continue
		}
		previous := service.GetPreviousSpec()
		spec := restored(s, service, previous, func(r *api.SecretReference) bool { return failed[valueKey(s, r)] })
		stay := history.NewValues(previous, spec)
		for _, secret := range stay {
			kept = keepValue(kept, secret)
		}
		if differs(service.GetSpec(), spec) {
			secrets := slices.DeleteFunc(history.NewValues(previous, service.GetSpec()), func(name string) bool {
				return slices.Contains(stay, name)
			})
			back = append(back, Return{service, secrets})
		} else if len(stay) == 0 && service.GetSpec().GetTask().GetForceUpdate() != previous.GetTask().GetForceUpdate() {
			kept = append(kept, &skepv1.KeptService{Name: change.Name, Reason: "its last change is a restart"})
		}
	}
	return back, kept
}

// whyKept returns why a service of a failed commit is not rolled back, or "".
func whyKept(change history.Change, run *skepv1.Deployment) string {
	spec, previous := change.Service.GetSpec(), change.Service.GetPreviousSpec()
	mayReturnJob := asksToRerun(spec) || !runsWhenWritten(spec, previous)
	hasSharedData := spec.GetUpdate().GetOrder() == api.UpdateConfig_START_FIRST
	hasFailureAction := slices.ContainsFunc(run.GetServices(), func(d *skepv1.DeploymentService) bool {
		return d.GetName() == change.Name && d.GetHasFailureAction()
	})
	switch {
	case change.Service == nil:
		return "it was removed"
	case (workload.RunsToCompletion(spec) || workload.RunsOnce(previous)) && !mayReturnJob:
		return isJob
	case change.IsNew || previous == nil:
		return "it is new"
	case (writesData(spec) || writesData(previous)) && !hasSharedData && !asksToRerun(spec): // the new version may have converted it
		return "it writes data"
	case hasFailureAction:
		return "it has a failure_action"
	}
	return ""
}

func writesData(spec *api.ServiceSpec) bool {
	return slices.ContainsFunc(spec.GetTask().GetContainer().GetMounts(), func(m *api.Mount) bool {
		return !m.GetReadonly() && m.GetType() != api.Mount_TMPFS
	})
}

// Touched returns the services that still have the specs of a deployment, that were rolled back from them, or that it has
// left as they were, and that have failed. run is the leader's deployment, or nil.
func Touched(s *store.Snapshot, d *skepv1.DeploymentSummary, run *skepv1.Deployment) (list []*api.Service) {
	names := history.RolledBackFrom(s, d.GetStack(), deployments.Revisions(d))
	for _, change := range history.ChangesOf(s, d.GetStack(), deployments.Revisions(d)) {
		names = append(names, change.Name)
	}
	for _, deployed := range run.GetServices() {
		if service := s.Service(s.IDByName(model.Services, deployed.GetName())); service != nil && hasFailed(s, service) {
			names = append(names, deployed.GetName())
		}
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if service := s.Service(s.IDByName(model.Services, name)); service != nil {
			list = append(list, service)
		}
	}
	return list
}

// NoteBroken adds to the summary of a failed deployment which of its services have not recovered, and how to return.
// down names those for which a wait has failed, as it does for a task that finds no node.
func NoteBroken(s *store.Snapshot, d *skepv1.DeploymentSummary, run *skepv1.Deployment, down []string) {
	if d.GetState() != deployments.Failed {
		return
	}
	d.Broken, d.Advice, d.Repaired = nil, "", false
	for _, service := range Touched(s, d, run) {
		if hasFailed(s, service) || slices.Contains(down, model.NameOf(service)) {
			d.Broken = append(d.Broken, model.NameOf(service))
		}
	}
	if len(d.GetBroken()) > 0 && !lifecycle.NodeRanOutOfMemory(d.GetError()) {
		d.Advice = Advise(s, Request{Stack: d.GetStack()}).Command()
	}
}
