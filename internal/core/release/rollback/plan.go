// Package rollback plans all rollbacks: those of `skep rollback` and the web UI, `docker service rollback`,
// failure_action, the label skep.rollback=stack and a failed commit. The advice in status asks it too.
//
// A rollback returns code and settings, and keeps whatever protects or holds data: the values of secrets, migrations,
// databases, the guards of routes and ports, and the labels for backups. The functions are pure. control/versions,
// control/ops and core/task/orch write the specs.
package rollback

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// Trigger says who asks for a rollback. All but ByUser return services to their previous specs.
type Trigger int

const (
	// ByUser is `skep rollback`, which returns to a revision.
	ByUser Trigger = iota
	// ByDocker is `docker service rollback`.
	ByDocker
	// ByFailureAction follows the failure of a service's update, which the state does not show yet.
	ByFailureAction
	// ByStack follows the failure of a service with the label skep.rollback=stack, or that of a commit.
	ByStack
)

// Request asks for the rollback of a service, or of a stack if Service is nil.
type Request struct {
	Trigger Trigger
	Stack   string
	Service *api.Service
	// Revision is the target of a user. Zero selects the newest earlier release that has worked, and implies KeepsReplicas.
	Revision uint64
	// KeepsReplicas leaves the number of tasks of a service alone if it was scaled last.
	KeepsReplicas bool
	// Secrets also restores the values of secrets, Jobs the jobs and migrations of a stack, and Accept all that needs consent.
	Secrets, Jobs, Accept bool
	// Commit is set if ByStack also undoes a commit.
	Commit *Commit
}

// Plan is what a rollback does.
type Plan struct {
	// Revision is the target, and Message the commit or message of the deployment that made it, if any.
	Revision uint64
	Message  string
	// Steps has the services that exist now or in the target, by name.
	Steps []*Step
	// Kept names the services, the settings and the values of secrets that differ from the target, and stay.
	Kept []*skepv1.KeptService
	// Undone are the revisions of the stack that the rollback undoes. Restored is the one that returns.
	Undone   []uint64
	Restored uint64
	// IsInadvisable is set if the target is a release that has not worked or has been rolled back from, or that of a migration.
	IsInadvisable bool

	advised []string // see howToKeep
	// accept is the command that also returns what needs consent.
	accept string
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
	// Kept are the settings of the service that return only with consent.
	Kept []*skepv1.KeptService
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

// For returns the plan of a rollback. That of a user fails if it would change nothing, unless the request names a revision
// that already runs.
func For(s *store.Snapshot, req Request) (*Plan, error) {
	sc, err := scopeOf(s, req)
	if err != nil {
		return nil, err
	}
	if req.Trigger != ByUser {
		return sc.planPrevious()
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
	plan := &Plan{Revision: target.Number, Message: sc.messageOf(at), Steps: sc.steps(at)}
	plan.IsInadvisable = !history.IsAdvisable(sc.list, at) || sc.isMigration()
	plan.Undone, plan.Restored = sc.stackNumbers[:at], sc.stackNumbers[at]
	plan.accept = Advice{Name: sc.name(), Revision: target.Number}.Command() + " --accept"
	sc.keepAll(plan, target.Specs)
	return plan
}

// keepAll takes from a plan whatever protects or holds data. targets are the specs that its steps return to.
func (sc *scope) keepAll(p *Plan, targets []*api.ServiceSpec) {
	if sc.Service == nil {
		sc.keepJobs(p)
	}
	switch {
	case sc.Trigger == ByUser && sc.Service == nil:
		sc.keepDatabases(p)
	case sc.Commit != nil:
		sc.keepWriters(p)
	}
	if !sc.Accept {
		sc.keepMounts(p)
		sc.keepSettings(p)
	}
	for _, step := range p.Steps {
		if !step.Stays {
			sc.noteValues(p, step, specNamed(targets, step.Name))
		}
	}
}

// steps returns the steps that restore all of a revision but the values of secrets that stay.
func (sc *scope) steps(at int) (steps []*Step) {
	target := sc.list[at]
	for _, spec := range target.Specs {
		step := &Step{Name: spec.GetAnnotations().GetName(), Writes: true}
		step.Service = sc.services[step.Name]
		step.Spec = sc.restored(step.Service, spec)
		if sc.keepsReplicas() && sc.wasScaledSince(at, step.Name) {
			step.Spec = history.WithReplicasOf(step.Service.GetSpec(), step.Spec)
		}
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

// compare leaves a service alone that has the spec of a step, apart from a restart. A user's rollback still ends a
// rollout that is paused, and runs a job that the request names. One service always returns to its previous spec.
func (sc *scope) compare(step *Step) {
	now := step.Service.GetSpec()
	switch {
	case differs(now, step.Spec), sc.Service != nil && sc.Trigger != ByUser:
	case rollout.CurrentOf(sc.s, step.Service).GetPaused() && !workload.RunsToCompletion(now) && sc.Trigger == ByUser:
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
