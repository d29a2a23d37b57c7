package stackvariables

import (
	"time"

	"google.golang.org/protobuf/proto"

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
		hasWorked := d.GetState() == deployments.Deployed && d.GetUndoneBy() == "" && d.GetRegression() == nil
		if hasWorked && d.GetRollback() == nil { // a rollback reads no variable
			u.Succeeded = d.GetStarted().AsTime()
			break
		}
	}
	for service := range s.ServicesOfStack(stack) {
		if !rollout.CurrentOf(s, service).GetStable() || workload.RunsToCompletion(service.GetSpec()) {
			continue
		}
		spec, _ := proto.Marshal(service.GetSpec()) // it has been stored
		u.Settings = append(u.Settings, spec)
		for _, r := range service.GetSpec().GetTask().GetContainer().GetSecrets() {
			u.Settings = append(u.Settings, s.Secret(r.GetSecretId()).GetSpec().GetData())
		}
	}
	return u
}
