package stackvariables

import (
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/history"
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
		u.Settings = append(u.Settings, settingsOf(s, service)...)
	}
	return u
}

// Of returns the variables of a stack, or nil. Their previous values are those that a rollback would restore. The caller
// must have checked that the stack is in the user's scope.
func Of(s *store.Snapshot, stack string) *skepv1.StackVariables {
	v := variables.Records().Get(s, stack)
	if !variables.HasOlder(v) { // which saves encoding the specs
		return v
	}
	s = s.Whole()
	var all, rolledBack variables.Usage
	for service := range s.ServicesOfStack(stack) {
		if workload.RunsToCompletion(service.GetSpec()) {
			continue
		}
		settings := settingsOf(s, service)
		all.Settings = append(all.Settings, settings...)
		if history.IsRolledBack(s, service.GetId(), time.Time{}) {
			rolledBack.Settings = append(rolledBack.Settings, settings...)
		}
	}
	return variables.FollowServices(v, all, rolledBack)
}

// hasApplied reports whether a deployment has succeeded with the variables of its time, and has not been undone.
func hasApplied(d *skepv1.DeploymentSummary) bool {
	readsVariables := d.GetRollback() == nil && !d.GetKeepsVariables()
	return readsVariables && d.GetState() == deployments.Deployed && d.GetUndoneBy() == ""
}

// settingsOf returns the part of variables.Usage.Settings that belongs to a service.
func settingsOf(s *store.Snapshot, service *api.Service) [][]byte {
	spec, _ := proto.Marshal(service.GetSpec()) // it has been stored
	list := [][]byte{spec}
	for _, r := range service.GetSpec().GetTask().GetContainer().GetSecrets() {
		list = append(list, s.Secret(r.GetSecretId()).GetSpec().GetData())
	}
	return list
}
