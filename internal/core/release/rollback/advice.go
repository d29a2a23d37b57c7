package rollback

import (
	"fmt"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
)

// Advice is a rollback to recommend. The zero value means that there is none.
type Advice struct {
	// Name is that of a service or a stack.
	Name     string
	Revision uint64
	// Secrets and KeepsReplicas are as in Request.
	Secrets, KeepsReplicas bool
}

// Command returns the command for the rollback, or "".
func (a Advice) Command() string {
	if a.Revision == 0 {
		return ""
	}
	command := fmt.Sprintf("skep rollback %s %d", a.Name, a.Revision)
	if a.Secrets {
		command += " --secrets"
	}
	if a.KeepsReplicas {
		command += " --keep-replicas"
	}
	return command
}

// Advise returns the rollback to recommend for the service or the stack of a request. Its target is before the request's
// Revision, if that is set, and is a release that has worked, and that no rollback has left. If that Revision has only
// scaled services, the target is the one before it.
func Advise(s *store.Snapshot, req Request) Advice {
	sc, err := scopeOf(s, req)
	if err != nil || sc.isMigration() {
		return Advice{}
	}
	suspect := slices.IndexFunc(sc.list, func(r history.StackRevision) bool { return r.Number == req.Revision })
	if suspect >= 0 && !history.IsRelease(sc.list, suspect) && history.IsAdvisable(sc.list, suspect+1) && sc.plan(suspect+1).changesSpecs() {
		return Advice{Name: sc.name(), Revision: sc.list[suspect+1].Number}
	}
	for at, d := sc.next(max(sc.current, suspect) + 1); at >= 0; at, d = sc.next(at + 1) {
		advice := Advice{Name: sc.name(), Revision: sc.list[at].Number, KeepsReplicas: sc.undoesScaling(at)}
		plan := sc.plan(at)
		if d == otherSpecs && plan.changesSpecs() {
			return advice
		}
		if sc.valuesWouldReturn(at) {
			advice.Secrets = true
			return advice
		}
		keepsFailure := slices.ContainsFunc(plan.Steps, func(step *Step) bool {
			return (step.Stays || len(step.Kept) > 0) && hasFailed(s, step.Service)
		})
		if !sc.isRolledBack() || keepsFailure { // what has changed stays, and an earlier release is not what has worked last
			break
		}
	}
	return Advice{}
}

// valuesWouldReturn reports whether Request.Secrets would bring back values of a revision that deployments have
// replaced.
func (sc *scope) valuesWouldReturn(at int) bool {
	withValues := *sc
	withValues.Secrets = true
	return sc.hasDeployedValues(sc.list[at]) && withValues.plan(at).changesSpecs()
}

// needsValues reports whether Advise would add Secrets to a rollback to the request's Revision: nothing else would
// return.
func (sc *scope) needsValues() bool {
	at := slices.IndexFunc(sc.list, func(r history.StackRevision) bool { return r.Number == sc.Revision })
	if at < 0 {
		return false
	}
	unscaled := *sc
	unscaled.KeepsReplicas = true // the writers may have been stopped since
	returnsSpecs := unscaled.distanceOf(at) == otherSpecs && unscaled.plan(at).changesSpecs()
	return !returnsSpecs && unscaled.valuesWouldReturn(at)
}

// AdviseAfterRegression returns the rollback of an unstable deployment. If later ones have changed the stack, only a
// service that has crashed returns, so that their changes stay.
func AdviseAfterRegression(s *store.Snapshot, d *skepv1.DeploymentSummary) Advice {
	isUndone := func(other *skepv1.DeploymentSummary) bool { return other.GetState() == deployments.RolledBack }
	if deployments.IsLastChange(slices.DeleteFunc(deployments.Summaries(s, d.GetStack()), isUndone), d) {
		return Advise(s, Request{Stack: d.GetStack(), Revision: d.GetRevision()})
	}
	for _, c := range deployments.Suspects(s, d) {
		if r := d.GetRegression(); !r.GetOfRoute() && slices.Contains(r.GetServices(), c.Name) {
			return Advise(s, Request{Service: c.Service})
		}
	}
	return Advice{}
}

// undoesScaling reports whether a revision has another number of tasks than a service has been scaled to since.
func (sc *scope) undoesScaling(at int) bool {
	return slices.ContainsFunc(sc.list[at].Specs, func(then *api.ServiceSpec) bool {
		name := then.GetAnnotations().GetName()
		return sc.wasScaledSince(at, name) && model.Replicas(then) != model.Replicas(sc.services[name].GetSpec())
	})
}

// isMigration reports whether the scope is a job that the rollback of its stack would keep, because its earlier version
// may refuse the newer schema.
func (sc *scope) isMigration() bool {
	spec := sc.Service.GetSpec()
	return spec != nil && runsWhenWritten(spec) && !asksToRerun(spec)
}

// changesSpecs reports whether a plan does more than resume rollouts, which would fail again.
func (p *Plan) changesSpecs() bool {
	return slices.ContainsFunc(p.Steps, func(step *Step) bool { return step.Writes && differs(step.Service.GetSpec(), step.Spec) })
}

// hasDeployedValues reports whether a deployment has given a secret another value than it had in a revision.
func (sc *scope) hasDeployedValues(r history.StackRevision) bool {
	return slices.ContainsFunc(r.Specs, func(then *api.ServiceSpec) bool {
		return len(history.DeployedValues(sc.s, then, sc.services[then.GetAnnotations().GetName()].GetSpec())) > 0
	})
}
