package stackvariables

import (
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// usageOf returns what the deployments of a stack have done with its variables.
func usageOf(s *store.Snapshot, stack string, now time.Time) variables.Usage {
	u := variables.Usage{Now: now}
	for _, d := range deployments.Summaries(s, stack) {
		if hasApplied(d) && d.GetRegression() == nil {
			u.Succeeded = d.GetStarted().AsTime()
			break
		}
	}
	for service := range s.ServicesOfStack(stack) {
		if !rollout.CurrentOf(s, service).GetStable() || workload.RunsToCompletion(service.GetSpec()) {
			continue
		}
		u.Settings = append(u.Settings, variables.SettingsOf(s, service)...)
	}
	return u
}

// hasApplied reports whether a deployment has succeeded with the variables of its time, and has not been undone.
func hasApplied(d *skepv1.DeploymentSummary) bool {
	readsVariables := d.GetRollback() == nil && !d.GetKeepsVariables()
	return readsVariables && d.GetState() == deployments.Deployed && d.GetUndoneBy() == ""
}
