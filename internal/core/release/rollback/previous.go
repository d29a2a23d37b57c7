package rollback

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
)

// Commit is a commit whose deployment has failed.
type Commit struct {
	// Run is the leader's deployment, and Revisions are those of the stack that it has made.
	Run       *skepv1.Deployment
	Revisions []uint64
}

// planPrevious returns the plan that gives services their previous specs.
func (sc *scope) planPrevious() (*Plan, error) {
	if sc.Service != nil && sc.Service.GetPreviousSpec() == nil {
		return nil, model.Errorf(model.Precondition, "service %s does not have a previous spec", sc.Service.GetId())
	}
	plan, targets := new(Plan), []*api.ServiceSpec(nil)
	if revision := sc.previousRevision(); revision != 0 {
		plan.accept = Advice{Name: sc.name(), Revision: revision}.Command() + " --accept"
	}
	for _, change := range sc.changesToUndo() {
		step := &Step{Name: change.Name, Service: change.Service, Writes: true}
		plan.Steps = append(plan.Steps, step)
		if previous := change.Service.GetPreviousSpec(); previous != nil && !change.IsNew {
			step.Spec, targets = sc.restored(change.Service, previous), append(targets, previous)
			step.Spec = autoscale.Keep(change.Service.GetSpec(), step.Spec)
			sc.compare(step)
		}
	}
	sc.keepAll(plan, targets)
	slices.SortStableFunc(plan.Kept, func(a, b *skepv1.KeptService) int { return strings.Compare(a.GetName(), b.GetName()) })
	return plan, nil
}

// previousRevision returns the revision that has the previous spec of a service, or the last release of a stack that has
// worked. It returns zero if there is none.
func (sc *scope) previousRevision() uint64 {
	if sc.Service == nil {
		return append(history.Working(sc.list), 0)[0]
	}
	for _, r := range sc.list {
		if history.Same(r.Specs[0], sc.Service.GetPreviousSpec()) {
			return r.Number
		}
	}
	return 0
}

// changesToUndo returns the service of the request, or else those that follow a rollback and those that a commit has
// changed, by name.
func (sc *scope) changesToUndo() (list []history.Change) {
	if sc.Service != nil {
		return []history.Change{{Name: sc.name(), Service: sc.Service}}
	}
	if sc.Commit != nil {
		list = history.ChangesOf(sc.s, sc.Stack, sc.Commit.Revisions)
	}
	_, companions := history.Companions(sc.s, sc.Stack)
	for _, service := range companions {
		if name := model.NameOf(service); !slices.ContainsFunc(list, func(c history.Change) bool { return c.Name == name }) {
			list = append(list, history.Change{Name: name, Service: service})
		}
	}
	slices.SortFunc(list, func(a, b history.Change) int { return strings.Compare(a.Name, b.Name) })
	return list
}

// keepWriters keeps the services of a failed commit that no user has allowed to return, such as those that write data.
func (sc *scope) keepWriters(p *Plan) {
	_, companions := history.Companions(sc.s, sc.Stack)
	for _, step := range p.Steps {
		if reason := sc.whyKept(step); reason != "" && !step.Stays && !slices.Contains(companions, step.Service) {
			p.keep(step, reason, "")
		}
	}
}

// whyKept returns why a service of a failed commit is not rolled back, or "".
func (sc *scope) whyKept(step *Step) string {
	spec, previous := step.Service.GetSpec(), step.Service.GetPreviousSpec()
	hasSharedData := spec.GetUpdate().GetOrder() == api.UpdateConfig_START_FIRST
	switch {
	case step.Service == nil:
		return "it was removed"
	case step.Spec == nil:
		return "it is new"
	case (writesData(spec) || writesData(previous)) && !hasSharedData && !asksToRerun(spec): // the new version may have converted it
		return "it writes data"
	case deployments.ServiceOf(sc.Commit.Run, step.Name).GetHasFailureAction():
		return "it has a failure_action"
	case !differs(spec, previous) && spec.GetTask().GetForceUpdate() != previous.GetTask().GetForceUpdate():
		return "its last change is a restart"
	}
	return ""
}

func writesData(spec *api.ServiceSpec) bool {
	return slices.ContainsFunc(spec.GetTask().GetContainer().GetMounts(), func(m *api.Mount) bool {
		return !m.GetReadonly() && m.GetType() != api.Mount_TMPFS
	})
}

// AfterFailedUpdate returns what failure_action writes to a service, or nil if the service must not return.
func AfterFailedUpdate(s *store.Snapshot, service *api.Service) (*api.ServiceSpec, []*skepv1.KeptService) {
	plan, err := For(s, Request{Trigger: ByFailureAction, Service: service})
	if err != nil || !plan.Changes() {
		return nil, nil
	}
	return plan.Steps[0].Spec, plan.Steps[0].Kept
}
