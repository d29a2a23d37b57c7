package rollback

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file decides what follows a failed deployment without a user.

// Touched returns the services that still have the specs of a deployment, that were rolled back from them, or that it has
// left as they were, and that have failed. revisions are those of its stack that it has made.
func Touched(s *store.Snapshot, run *skepv1.Deployment, revisions []uint64) (list []*api.Service) {
	names := history.RolledBackFrom(s, run.GetStack(), revisions)
	for _, change := range history.ChangesOf(s, run.GetStack(), revisions) {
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
	for _, service := range Touched(s, run, deployments.Revisions(d)) {
		if hasFailed(s, service) || slices.Contains(down, model.NameOf(service)) {
			d.Broken = append(d.Broken, model.NameOf(service))
		}
	}
	if len(d.GetBroken()) > 0 && !d.GetFailure().GetNodeOutOfMemory() {
		d.Advice = Advise(s, Request{Stack: d.GetStack()}).Command()
	}
}
