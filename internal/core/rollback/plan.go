// Package rollback decides the target of a rollback, what returns and what stays. Commands, the web UI, the advice in
// status and the automatic rollbacks of stacks all ask it. Docker's `service rollback` and failure_action keep their
// own target, the previous spec. The functions are pure; writing the specs is left to control/features/releases and
// control/stackrollback.
package rollback

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/history"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/rollout"
	"github.com/skep-dev/skep/internal/core/store"
)

// Request asks for the rollback of a service, or of a stack if Service is nil.
type Request struct {
	Stack   string
	Service *api.Service
	// Revision is the target. Zero selects the newest earlier one that has succeeded, and differs in more than a restart.
	Revision uint64
	// Secrets also restores the values of secrets, and Jobs the jobs and migrations of a stack.
	Secrets, Jobs bool
}

// Plan is what a rollback does.
type Plan struct {
	// Revision is the target, and Message the commit or message of the deployment that made it, if any.
	Revision uint64
	Message  string
	// Steps has the services that exist now or in the target, by name.
	Steps []*Step
	// Kept names the services and the values of secrets that differ from the target, and stay.
	Kept []*skepv1.KeptService
	// Undone are the revisions of the stack that the rollback undoes. Restored is the one that returns.
	Undone   []uint64
	Restored uint64
	// IsInadvisable is set if the target is a release that has been rolled back from, or that of a migration.
	IsInadvisable bool

	advised []string // see howToKeep
}

// Step is what becomes of one service.
type Step struct {
	Name string
	// Service is nil if it is created, and Spec if it is removed.
	Service *api.Service
	Spec    *api.ServiceSpec
	// Writes is set if it is created, removed or updated. Stays is set if it keeps a version that the target does not have.
	Writes, Stays bool
	// Notes say what a user may not expect.
	Notes []string
}

// Verb says what a step that Writes has done.
func (s *Step) Verb() string {
	switch {
	case s.Spec == nil:
		return "removed"
	case s.Service == nil:
		return "created"
	}
	return "updated"
}

// IsAwaited reports whether the rollback succeeds only if the service of a step runs, or completes.
func (s *Step) IsAwaited() bool {
	return s.Spec != nil && !s.Stays && (s.Writes || !workload.RunsToCompletion(s.Spec))
}

// Changes reports whether the plan writes any service.
func (p *Plan) Changes() bool {
	return slices.ContainsFunc(p.Steps, func(step *Step) bool { return step.Writes })
}

// For returns the plan of a rollback. It fails if that would change nothing, unless the request names a revision that
// already runs.
func For(s *store.Snapshot, req Request) (*Plan, error) {
	sc, err := scopeOf(s, req)
	if err != nil {
		return nil, err
	}
	at, err := sc.target()
	if err != nil {
		return nil, err
	}
	plan := sc.plan(at)
	isRepeated := req.Revision != 0 && (len(plan.Kept) == 0 || sc.isRolledBack())
	if plan.Changes() || isRepeated || sc.isBeingDeployed() {
		return plan, nil
	}
	var notes []string
	for _, step := range plan.Steps {
		for _, note := range step.Notes {
			notes = append(notes, "\nservice "+step.Name+": "+note)
		}
	}
	return nil, model.Errorf(model.Precondition, "the rollback of %s to revision %d would change nothing%s",
		sc.subject(), plan.Revision, strings.Join(notes, ""))
}

// plan returns the plan for one of the revisions.
func (sc *scope) plan(at int) *Plan {
	target := sc.list[at]
	plan := &Plan{Revision: target.Number, Message: sc.messageOf(at), Steps: sc.steps(target)}
	plan.IsInadvisable = sc.wasRolledBackFrom(at) || sc.isMigration()
	plan.Undone, plan.Restored = sc.stackNumbers[:at], sc.stackNumbers[at]
	if sc.Service == nil {
		sc.keepJobs(plan)
		sc.keepDatabases(plan)
	}
	for _, step := range plan.Steps {
		if !step.Stays {
			sc.noteValues(plan, step, specNamed(target.Specs, step.Name))
		}
	}
	return plan
}

// steps returns the steps that restore all of a revision but the values of secrets that stay.
func (sc *scope) steps(target history.StackRevision) (steps []*Step) {
	failed := sc.failedValues(target)
	for _, spec := range target.Specs {
		step := &Step{Name: spec.GetAnnotations().GetName(), Writes: true}
		step.Service = sc.services[step.Name]
		step.Spec = restored(sc.s, step.Service, spec, func(r *api.SecretReference) bool { return sc.Secrets || failed[valueKey(sc.s, r)] })
		if step.Service != nil {
			sc.compare(step)
		}
		steps = append(steps, step)
	}
	for name, service := range sc.services {
		if specNamed(target.Specs, name) == nil {
			steps = append(steps, &Step{Name: name, Service: service, Writes: true})
		}
	}
	slices.SortFunc(steps, func(a, b *Step) int { return strings.Compare(a.Name, b.Name) })
	return steps
}

// compare leaves a service alone that has the spec of a step, apart from a restart. A write still ends a rollout that is
// paused, and runs a job that the request names.
func (sc *scope) compare(step *Step) {
	now := step.Service.GetSpec()
	switch {
	case differs(now, step.Spec):
	case rollout.CurrentOf(sc.s, step.Service).GetPaused() && !workload.RunsToCompletion(now):
	default:
		step.Spec, step.Writes = now, sc.Service != nil && model.IsJob(now)
	}
}

// differs reports whether two specs, which may be nil, differ in more than a restart.
func differs(a, b *api.ServiceSpec) bool {
	if a == nil || b == nil {
		return a != b
	}
	return !history.SameButRestart(a, b)
}

func specNamed(specs []*api.ServiceSpec, name string) *api.ServiceSpec {
	if at := slices.IndexFunc(specs, func(spec *api.ServiceSpec) bool { return spec.GetAnnotations().GetName() == name }); at >= 0 {
		return specs[at]
	}
	return nil
}
