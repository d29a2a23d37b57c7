package stackvariables

import (
	"io"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/release/rollback"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file finds the changes of stored variables that have not reached the services.

// NoteDeployment records which variables a deployment, whose summary has an ID, gives its services. One that names
// no service in its request was made from the running services, and so applies no change of the variables.
func NoteDeployment(tx *store.Tx, random io.Reader, run *skepv1.Deployment, id string, given map[string]*skepv1.VariableNames) error {
	if len(given) > 0 {
		return deployments.NoteVariables(tx, random, run, given)
	}
	summary := deployments.SummaryOf(tx.Snapshot(), run.GetStack(), id)
	if summary == nil {
		return nil
	}
	summary.KeepsVariables = true
	return deployments.PutSummary(tx, random, summary)
}

// Unapplied returns the sorted names of the variables of a stack that were changed or removed, and whose services do
// not have that change. The caller must have checked that the stack is in the user's scope.
func Unapplied(s *store.Snapshot, stack string) (names []string) {
	s = s.Whole()
	stored, use := rollback.StoredVariables(s, stack), deployments.Histories().Get(s, stack).GetVariables()
	services, git := slices.Collect(s.ServicesOfStack(stack)), gitsource.Records().Get(s, stack).GetStatus()
	// In other states, the status has the variables of an attempt that does not run.
	isAppliedByGit := git.GetState() == skepv1.GitStatus_DEPLOYED && git.GetVariables() == variables.Version(s, stack)
	if len(services) == 0 || isAppliedByGit || len(stored.GetChanges())+len(use.GetRemoved()) == 0 {
		return nil
	}
	for _, name := range use.GetRemoved() {
		if _, isStoredAgain := stored.GetValues()[name]; !isStoredAgain {
			names = append(names, name)
		}
	}
	d := deployed{state: s, given: use.GetGiven(), at: lastApplied(s, stack)}
	d.services = slices.DeleteFunc(services, func(service *api.Service) bool { return workload.RunsToCompletion(service.GetSpec()) })
	for _, service := range d.services {
		d.usage.Settings = append(d.usage.Settings, variables.SettingsOf(s, service)...)
	}
	for name := range stored.GetChanges() {
		if !d.has(stored, name) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// lastApplied returns the beginning of the last deployment that has applied the variables, and is still in effect.
func lastApplied(s *store.Snapshot, stack string) time.Time {
	for _, d := range deployments.Summaries(s, stack) {
		if hasApplied(d) {
			return d.GetStarted().AsTime()
		}
	}
	return time.Time{}
}

// deployed is what the services of a stack run with.
type deployed struct {
	state *store.Snapshot
	// services has neither jobs nor migrations.
	services []*api.Service
	usage    variables.Usage
	// given has the variables of each service, by its name.
	given map[string]*skepv1.VariableNames
	// at is the result of lastApplied.
	at time.Time
}

// has reports whether the services have the stored value of a variable.
func (d deployed) has(stored *skepv1.StackVariables, name string) bool {
	value, change, previous := stored.GetValues()[name], stored.GetChanges()[name], stored.GetPrevious()[name]
	users := slices.DeleteFunc(slices.Clone(d.services), func(service *api.Service) bool {
		return !slices.Contains(d.given[model.NameOf(service)].GetNames(), name)
	})
	lacksValue := func(service *api.Service) bool { return !d.hasVerbatim(service, name, value) }
	switch {
	case len(users) > 0 && !slices.ContainsFunc(users, lacksValue): // as when it was stored from the .env that was deployed
		return true
	case change.GetAt().AsTime().After(d.at): // unless it has taken back a change that was never applied
		return change.GetHasRun() && !previous.GetHasRun() && !d.usage.Runs(previous.GetValue())
	}
	// A deployment may leave out the service that uses it, and the environment of the client may override it.
	return len(users) == 0 || d.usage.Runs(value) || !d.usage.Runs(previous.GetValue())
}

// hasVerbatim reports whether a service has a value under the name of its variable, or as a secret.
func (d deployed) hasVerbatim(service *api.Service, name, value string) bool {
	c := service.GetSpec().GetTask().GetContainer()
	isValue := func(r *api.SecretReference) bool { // a deployment doubles a final line break
		data := d.state.Secret(r.GetSecretId()).GetSpec().GetData()
		return value != "" && strings.TrimSuffix(string(data), "\n") == value
	}
	return slices.Contains(c.GetEnv(), name+"="+value) || slices.ContainsFunc(c.GetSecrets(), isValue)
}
