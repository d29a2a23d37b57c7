package orch

import (
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/core/model"
)

// dirty reports whether a task differs from what the service now asks for.
func (w *work) dirty(i *item) bool {
	if now := (comparison{w.service.GetSpec(), i.GetDesiredState()}); now != i.compared {
		i.compared, i.differs = now, w.revisions.dirty(w.service, i.Task, w.Nodes[i.GetNodeId()])
	}
	return i.differs
}

// Dirty reports whether a task of a service differs from what the service now asks for, so
// that it has to be replaced. The node is the task's and may be nil.
func Dirty(s *api.Service, t *api.Task, n *api.Node) bool { return new(revisions).dirty(s, t, n) }

func (r *revisions) dirty(s *api.Service, t *api.Task, n *api.Node) bool {
	if s.GetSpecVersion() != nil && t.GetSpecVersion() != nil &&
		s.GetSpecVersion().GetIndex() == t.GetSpecVersion().GetIndex() {
		return false
	}
	now, then := s.GetSpec().GetAnnotations().GetLabels(), t.GetServiceAnnotations().GetLabels()
	// A task that waits for a node goes by the labels of the time when it was made.
	if t.GetNodeId() == "" && (now[model.StayLabel] != then[model.StayLabel] || now[model.OutwardLabel] != then[model.OutwardLabel]) {
		return true
	}
	// A node keeps a lease only for a task that was fenced when it was made.
	if model.Fenced(s.GetSpec().GetAnnotations()) != model.Fenced(t.GetServiceAnnotations()) && !model.Terminal(t.GetStatus().GetState()) {
		return true
	}
	if !model.SameOptions(now, then) || now[model.NoDefaultLabel] != then[model.NoDefaultLabel] || now[model.PublishAddressLabel] != then[model.PublishAddressLabel] {
		return true
	}
	if !sameEndpoint(s.GetSpec().GetEndpoint(), t.GetEndpoint().GetSpec()) {
		return true
	}
	d := r.compare(s.GetSpec().GetTask(), withSpared(s, t))
	state := t.GetStatus().GetState()
	pulled := state == api.TaskState_COMPLETE || t.GetDesiredState() <= api.TaskState_RUNNING && state >= api.TaskState_READY && state <= api.TaskState_RUNNING
	switch {
	case d.other || d.pull && !pulled:
		return true
	case !d.placement:
		return false
	case n == nil:
		return true
	}
	// A task may stay where the new placement allows it as well.
	constraints, err := model.ParseConstraints(s.GetSpec().GetTask().GetPlacement().GetConstraints())
	return err != nil || !model.MatchAll(constraints, n)
}

func sameEndpoint(a, b *api.EndpointSpec) bool {
	return proto.Equal(a, b) || proto.Equal(model.NormalEndpoint(a), model.NormalEndpoint(b))
}

// difference says in what two specifications of a task ask for something else.
type difference struct {
	pull      bool // the credentials for the image
	placement bool
	other     bool
}

func differs(want, have *api.TaskSpec) difference {
	if proto.Equal(want, have) {
		return difference{}
	}
	a, b := model.NormalTask(want), model.NormalTask(have)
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

// revisions remembers how what a service asks of its tasks differs from what it asked before. Many
// tasks have the same specification, and a decision asks about each that is not the newest.
type revisions struct {
	want *api.TaskSpec
	old  []revision
}

type revision struct {
	spec *api.TaskSpec
	difference
}

// maxRevisions bounds what is remembered; what is older is compared anew.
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
