package rollback

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// scope is the service or the stack of a request.
type scope struct {
	Request

	s *store.Snapshot
	// list has the revisions, newest first, and current is the index of the one that the services have, or -1.
	list    []history.StackRevision
	current int
	// stackNumbers has the revision of the stack for each of list.
	stackNumbers []uint64
	services     map[string]*api.Service // by name
	// failed is the result of failedValues, once that is needed.
	failed map[string]bool
	// working has the results of replacementOf so far, by the names of the secrets.
	working map[string]*api.Secret
}

func scopeOf(s *store.Snapshot, req Request) (*scope, error) {
	sc := &scope{Request: req, s: s, services: map[string]*api.Service{}, working: map[string]*api.Secret{}}
	if service := req.Service; service != nil {
		list := history.WithVerdicts(s, service)
		for _, r := range list {
			sc.list, sc.stackNumbers = append(sc.list, r.AsStack()), append(sc.stackNumbers, r.StackNumber())
		}
		sc.current, sc.services[model.NameOf(service)] = history.Current(service, list), service
		return sc, nil
	}
	for service := range s.ServicesOfStack(req.Stack) {
		if a := service.GetSpec().GetAnnotations(); stackname.FromLabel(a) == req.Stack && workload.OneOffOf(a) == "" {
			sc.services[a.GetName()] = service
		}
	}
	sc.list = history.OfStack(s, req.Stack)
	if len(sc.list)+len(sc.services) == 0 && req.Trigger == ByUser {
		return nil, model.NotFoundError("stack", req.Stack)
	}
	for _, r := range sc.list {
		sc.stackNumbers = append(sc.stackNumbers, r.Number)
	}
	sc.current = history.CurrentOfStack(s, req.Stack, sc.list)
	return sc, nil
}

func (sc *scope) name() string { return cmp.Or(model.NameOf(sc.Service), sc.Stack) }

func (sc *scope) subject() string {
	if sc.Service != nil {
		return "service " + sc.name()
	}
	return "stack " + sc.name()
}

// isRolledBack reports whether the current revision is a rollback.
func (sc *scope) isRolledBack() bool { return sc.current >= 0 && sc.list[sc.current].IsRollback }

// isBeingDeployed reports whether the leader runs a deployment of the stack, which its rollback cancels.
func (sc *scope) isBeingDeployed() bool {
	d := deployments.Of(sc.s, sc.Stack)
	return sc.Service == nil && d != nil && d.Error == ""
}

// distance says how a revision differs from what runs.
type distance int

const (
	// same revisions differ at most in a restart, in the number of replicas, or in the values of rotated secrets.
	same distance = iota
	// otherValues differ only in values of secrets that deployments have set, and that would stay.
	otherValues
	otherSpecs
)

func (sc *scope) distanceOf(at int) (d distance) {
	for _, step := range sc.steps(at) {
		if differs(step.Service.GetSpec(), history.WithReplicasOf(step.Service.GetSpec(), step.Spec)) {
			return otherSpecs
		}
		if len(history.DeployedValues(sc.s, specNamed(sc.list[at].Specs, step.Name), step.Spec)) > 0 {
			d = otherValues
		}
	}
	return d
}

// next returns the index of the first release from an index on that has worked and differs from what runs, or -1.
func (sc *scope) next(from int) (at int, d distance) {
	for at = from; at < len(sc.list); at++ {
		if !history.IsAdvisable(sc.list, at) {
			continue
		}
		d = sc.distanceOf(at)
		if d != same {
			return history.ReleaseOf(sc.list, at), d
		}
	}
	return -1, same
}

func (sc *scope) keepsReplicas() bool { return sc.KeepsReplicas || sc.Revision == 0 }

// wasScaledSince reports whether a service has its number of replicas from a change after a revision that is no release.
func (sc *scope) wasScaledSince(at int, name string) bool {
	for i := max(0, sc.current); i < at; i++ {
		if model.Replicas(specNamed(sc.list[i].Specs, name)) != model.Replicas(specNamed(sc.list[i+1].Specs, name)) {
			return !history.IsRelease(sc.list, i)
		}
	}
	return false
}

// checkNotRepeated fails if the release that runs is a user's rollback, and has not failed. A script that repeats its
// command must neither bring the bad release back, nor go back further.
func (sc *scope) checkNotRepeated() error {
	if sc.current < 0 {
		return nil
	}
	r := sc.list[history.ReleaseOf(sc.list, sc.current)]
	hasFailure := slices.ContainsFunc(slices.Collect(maps.Values(sc.services)), func(service *api.Service) bool {
		return hasFailed(sc.s, service) && !workload.RunsToCompletion(service.GetSpec())
	})
	last := append(deployments.Summaries(sc.s, sc.Stack), nil)[0]
	wasOfOneService := last.GetRollback().GetService() != "" // the rollback of its stack is another command
	isManualRollback := r.IsRollback && r.Who != history.AutomaticRollback
	if !isManualRollback || hasFailure || wasOfOneService || sc.isBeingDeployed() {
		return nil
	}
	text := sc.subject() + " has already been rolled back, so nothing was changed: name a revision from `skep history " + sc.name() + "`"
	if command := Advise(sc.s, Request{Stack: sc.Stack, Service: sc.Service}).Command(); command != "" {
		text += ", as in `" + command + "`"
	}
	return model.Errorf(model.Precondition, "%s", text)
}

// target returns the index of the revision that the request returns to.
func (sc *scope) target() (int, error) {
	if sc.Revision != 0 {
		if at := slices.IndexFunc(sc.list, func(r history.StackRevision) bool { return r.Number == sc.Revision }); at >= 0 {
			return at, nil
		}
		return 0, model.Errorf(model.NotFound, "the swarm remembers no revision %d of %s: `skep history %s` lists those that it does",
			sc.Revision, sc.subject(), sc.name())
	}
	if err := sc.checkNotRepeated(); err != nil {
		return 0, err
	}
	switch at, d := sc.next(sc.current + 1); d {
	case otherSpecs:
		return at, nil
	case otherValues:
		return 0, sc.choiceError(at)
	default:
		return sc.withoutOtherRelease()
	}
}

// withoutOtherRelease returns the target if no earlier revision differs: one that ends a paused restart or rotation.
func (sc *scope) withoutOtherRelease() (int, error) {
	at := sc.current + 1 + slices.IndexFunc(sc.list[sc.current+1:], func(r history.StackRevision) bool { return !r.Incomplete })
	hasEarlier := at > sc.current
	for _, service := range sc.services {
		if hasEarlier && rollout.CurrentOf(sc.s, service).GetPaused() {
			return at, nil
		}
	}
	advice := "`skep history " + sc.name() + "` lists the revisions"
	switch {
	case hasEarlier:
		return 0, model.Errorf(model.Precondition, "a rollback of %s would change nothing: its earlier revisions that have worked "+
			"differ only in restarts, in the number of replicas, or in the values of rotated secrets. %s", sc.subject(), advice)
	case sc.Service == nil:
		advice += ", and `skep rollback SERVICE` rolls a service back to its last version that ran"
	case len(sc.list) == history.Kept && sc.Service.GetPreviousSpec() != nil:
		advice = "`docker service rollback " + sc.name() + "` rolls back to the last version that did"
	}
	return 0, model.Errorf(model.Precondition, "the swarm remembers nothing of %s that ran before its current revision: %s",
		sc.subject(), advice)
}

// choiceError offers the choices after a deployment that has changed only the values of secrets. at is the revision
// before.
func (sc *scope) choiceError(at int) error {
	text := fmt.Sprintf("nothing was changed: the last change of %s set only values of secrets, which go back only on request", sc.subject())
	text += "\nto undo the values, run `" + Advice{Name: sc.name(), Revision: sc.list[at].Number, Secrets: true}.Command() + "`"
	for d := otherValues; d == otherValues; {
		at, d = sc.next(at + 1)
	}
	if at >= 0 {
		earlier := Advice{Name: sc.name(), Revision: sc.list[at].Number}
		text += "\nto roll back to the earlier release and keep the values, run `" + earlier.Command() + "`"
	}
	return model.Errorf(model.Precondition, "%s", text)
}

// messageOf returns the message of the deployment that has made the release of a revision, or "".
func (sc *scope) messageOf(at int) string {
	for i, r := range sc.list[at:] {
		hasMadeIt := !r.IsRollback && (i == 0 || !r.Incomplete) // one that has failed in its migration leaves the release before it
		if r.Message != "" && hasMadeIt && history.SameRelease(r, sc.list[at]) {
			return r.Message
		}
	}
	return ""
}
