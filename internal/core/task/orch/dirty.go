package orch

import (
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/apigrant"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/adoptedspec"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/task/constraint"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// dirty reports whether a task differs from the service's current spec.
func (w *work) dirty(i *item) bool {
	if now := (comparison{w.service.GetSpec(), i.GetDesiredState()}); now != i.compared {
		i.compared, i.differs = now, w.revisions.dirty(w.service, i.Task, w.Nodes[i.GetNodeId()])
	}
	return i.differs
}

// Dirty reports whether a task differs from its service's current spec and must be replaced. n is the task's node and
// may be nil.
func Dirty(s *api.Service, t *api.Task, n *api.Node) bool { return new(revisions).dirty(s, t, n) }

// Outdates reports whether a change from one spec to another can make any task dirty.
func Outdates(from, to *api.ServiceSpec) bool {
	return Dirty(&api.Service{Spec: to}, taskOf(from), nil)
}

// SameTemplate reports whether two specs describe the same revision: they differ at most in what running tasks do not
// depend on, such as the replica count, most labels and registry credentials.
func SameTemplate(a, b *api.ServiceSpec) bool {
	if specdiff.OtherImageOrSecrets(a.GetTask(), b.GetTask()) {
		return false
	}
	t := taskOf(a)
	t.NodeId, t.Status = "any", &api.TaskStatus{State: api.TaskState_RUNNING}
	d := differs(model.TemplateOf(b), t.GetSpec()) // unlike Dirty, this sees new values of secrets that restart no task
	sameTask := !d.other && !d.placement
	sameNoRestart := a.GetAnnotations().GetLabels()[secretspec.NoRestartLabel] == b.GetAnnotations().GetLabels()[secretspec.NoRestartLabel]
	return sameTask && !Dirty(&api.Service{Spec: b}, t, nil) && sameNoRestart
}

func taskOf(spec *api.ServiceSpec) *api.Task {
	return &api.Task{
		Spec: model.TemplateOf(spec), ServiceAnnotations: spec.GetAnnotations(), Endpoint: &api.Endpoint{Spec: spec.GetEndpoint()},
	}
}

// placementLabelsDiffer reports whether two sets of a service's labels place a task differently.
func placementLabelsDiffer(a, b map[string]string) bool {
	differs := func(key string) bool { return a[key] != b[key] }
	return differs(volumespec.StayLabel) || differs(netspec.EgressLabel) || differs(volumespec.MoveDataLabel)
}

func (r *revisions) dirty(s *api.Service, t *api.Task, n *api.Node) bool {
	if s.GetSpecVersion() != nil && t.GetSpecVersion() != nil &&
		s.GetSpecVersion().GetIndex() == t.GetSpecVersion().GetIndex() {
		return false
	}
	want, spec := model.TemplateOf(s.GetSpec()), withRotatedSecrets(s, t)
	if specdiff.OtherImageOrSecrets(want, spec) || want.GetForceUpdate() != spec.GetForceUpdate() {
		return true
	}
	now, then := s.GetSpec().GetAnnotations().GetLabels(), t.GetServiceAnnotations().GetLabels()
	// An unscheduled task is placed according to the labels that the service had when the task was created.
	if t.GetNodeId() == "" && placementLabelsDiffer(now, then) {
		return true
	}
	// A node keeps a lease only for a task that was fenced when it was created.
	if volumespec.Fenced(s.GetSpec().GetAnnotations()) != volumespec.Fenced(t.GetServiceAnnotations()) &&
		!model.Terminal(t.GetStatus().GetState()) {
		return true
	}
	if !containeropt.SameOptions(now, then) || now[containeropt.NoDefaultLabel] != then[containeropt.NoDefaultLabel] ||
		!netspec.SameAddresses(now, then) {
		return true
	}
	if !apigrant.Of(s.GetSpec().GetAnnotations()).Equal(apigrant.Of(t.GetServiceAnnotations())) {
		return true
	}
	if !sameEndpoint(s.GetSpec().GetEndpoint(), t.GetEndpoint().GetSpec()) {
		return true
	}
	d := r.compare(want, spec)
	state := t.GetStatus().GetState()
	readyOrRunning := state >= api.TaskState_READY && state <= api.TaskState_RUNNING
	pulled := state == api.TaskState_COMPLETE || t.GetDesiredState() <= api.TaskState_RUNNING && readyOrRunning
	switch {
	case d.other || d.pull && !pulled:
		return true
	case !d.placement, model.Finished(t) && onlyPinnedElsewhere(s.GetSpec(), t):
		return false
	case n == nil:
		return true
	}
	// A task can stay if its node also satisfies the new constraints.
	constraints, err := constraint.ParseConstraints(s.GetSpec().GetTask().GetPlacement().GetConstraints())
	return err != nil || !constraint.MatchAll(constraints, n)
}

// onlyPinnedElsewhere reports whether the placement of a task differs from that of an imported service at most in the
// node on which that is kept. That is no reason to repeat finished work, such as seeding a database.
func onlyPinnedElsewhere(spec *api.ServiceSpec, t *api.Task) bool {
	return adoptedspec.Node(spec) != "" && !differs(spec.GetTask(), adoptedspec.Keep(spec, adoptedspec.OfTask(t)).GetTask()).placement
}

func sameEndpoint(a, b *api.EndpointSpec) bool {
	return proto.Equal(a, b) || proto.Equal(specdiff.NormalEndpoint(a), specdiff.NormalEndpoint(b))
}

// difference records which parts of two task specs differ.
type difference struct {
	pull      bool // registry credentials
	placement bool
	other     bool
}

func differs(want, have *api.TaskSpec) difference {
	if proto.Equal(want, have) {
		return difference{}
	}
	a, b := specdiff.NormalTask(want), specdiff.NormalTask(have)
	d := difference{
		pull:      !proto.Equal(a.GetContainer().GetPullOptions(), b.GetContainer().GetPullOptions()),
		placement: !proto.Equal(a.GetPlacement(), b.GetPlacement()),
	}
	for _, spec := range [...]*api.TaskSpec{a, b} {
		spec.Placement = nil
		if c := spec.GetContainer(); c != nil {
			c.PullOptions = nil
		}
	}
	d.other = !proto.Equal(a, b)
	return d
}

// revisions caches how the service's current task spec differs from earlier ones. Many tasks share a spec, and each
// decision compares every task that is not of the newest version.
type revisions struct {
	want *api.TaskSpec
	old  []revision
}

type revision struct {
	spec *api.TaskSpec
	difference
}

// maxRevisions bounds the cache. Evicted specs are compared again.
const maxRevisions = 8

func (r *revisions) compare(want, have *api.TaskSpec) difference {
	if r.want != want {
		*r = revisions{want: want}
	}
	for _, known := range r.old {
		if proto.Equal(known.spec, have) {
			return known.difference
		}
	}
	d := differs(want, have)
	if len(r.old) == maxRevisions {
		r.old = r.old[1:]
	}
	r.old = append(r.old, revision{have, d})
	return d
}
