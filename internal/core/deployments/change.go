package deployments

import (
	"cmp"
	"io"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/rollout"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// maxText bounds the progress, the error and each message in a record, in bytes.
const maxText = 2 << 10

// StackOf returns the stack of a deployment's resource, or "" for a resource of another kind.
func StackOf(r *api.Resource) string {
	if r.GetKind() != model.DeploymentKind && r.GetKind() != model.EndedDeploymentsKind && r.GetKind() != model.DeploymentHistoryKind {
		return ""
	}
	return strings.TrimPrefix(model.NameOf(r), r.GetKind()+"/")
}

// Running returns the record of the deployment with an ID. It returns an error if that has failed or was superseded.
func Running(s *store.Snapshot, id string) (*skepv1.Deployment, error) {
	for _, d := range Records().List(s, "") {
		if d.GetId() == id && d.GetError() == "" {
			return d, nil
		}
	}
	return nil, model.Errorf(model.Precondition, "the deployment has ended")
}

// Put stores a record.
func Put(tx *store.Tx, random io.Reader, d *skepv1.Deployment) error {
	return Records().Put(tx, random, d.GetStack(), d)
}

func bounded(text string) string { return strings.ToValidUTF8(text[:min(len(text), maxText)], "") }

// Report adds a message to a record.
func Report(d *skepv1.Deployment, kind skepv1.DeploymentMessage_Kind, text string) {
	d.Messages = append(d.Messages, &skepv1.DeploymentMessage{Kind: kind, Text: bounded(text)})
}

// ReportWait records the progress of a wait for a dependency. first is set for a new wait.
func ReportWait(d *skepv1.Deployment, text string, first bool) {
	if last := len(d.GetMessages()) - 1; !first && last >= 0 && d.GetMessages()[last].GetKind() == skepv1.DeploymentMessage_KIND_PROGRESS {
		d.Messages = d.GetMessages()[:last]
	}
	Report(d, skepv1.DeploymentMessage_KIND_PROGRESS, text)
	d.Waiting = bounded(text)
}

// MarkDeployed records that a service is deployed. Of done it uses the name, the ID, Skipped and the rollout, if that
// is known.
func MarkDeployed(d *skepv1.Deployment, done *skepv1.DeploymentService) {
	own := serviceOf(d, done.GetName())
	if own.GetServiceId() == "" {
		own.Position = uint32(len(d.GetServices()) - Remaining(d) + 1)
	}
	d.Waiting, own.ServiceId, own.Skipped, own.Overwritten = "", done.GetServiceId(), done.GetSkipped(), false
	if done.GetRolloutId() != 0 {
		own.RolloutId, own.BeganRollout = done.GetRolloutId(), done.GetBeganRollout()
	}
}

// Remaining counts the services that are not deployed.
func Remaining(d *skepv1.Deployment) (n int) {
	for _, s := range d.GetServices() {
		if s.GetServiceId() == "" {
			n++
		}
	}
	return n
}

// serviceOf returns a service of a deployment, or an unused one if it has none of that name.
func serviceOf(d *skepv1.Deployment, name string) *skepv1.DeploymentService {
	if i := slices.IndexFunc(d.GetServices(), func(s *skepv1.DeploymentService) bool { return s.GetName() == name }); i >= 0 {
		return d.GetServices()[i]
	}
	return new(skepv1.DeploymentService)
}

// Omits reports whether a service of a deployment's stack is not in its files. One-off commands never are.
func Omits(d *skepv1.Deployment, service *api.Service) bool {
	a := service.GetSpec().GetAnnotations()
	isInFiles := serviceOf(d, a.GetName()).GetName() != "" || slices.Contains(d.GetOptions().GetKeep(), a.GetName())
	return !isInFiles && stackname.FromLabel(a) == d.GetStack() && workload.OneOffOf(a) == ""
}

// Write says who made the changes of a transaction.
type Write struct {
	// Who is the author, and Automatic is set if that is a controller.
	Who       string
	Automatic bool
	// Deployment is the ID of the deployment that made them, if any.
	Deployment string
	// Rollback is set if they restore earlier revisions.
	Rollback bool
}

// Record updates the deployments for the changes of a transaction, as part of it. A deployment's own write is refused
// once it has ended, and otherwise marks the service as deployed, so that no leader repeats it. Record returns that
// deployment, or nil.
func Record(tx *store.Tx, random io.Reader, w Write) (own *skepv1.Deployment, err error) {
	if w.Deployment != "" {
		if own, err = Running(tx.Snapshot(), w.Deployment); err != nil {
			return nil, err
		}
	}
	for _, e := range slices.Clone(tx.Events()) {
		d := Records().Get(tx.Snapshot(), stackOfEvent(e))
		if d == nil {
			continue
		}
		if how := apply(tx, d, e, w); how != "" {
			err = Cancel(tx, random, d, Canceled(w.Who, how))
		} else if e.Table == model.Services {
			err = Put(tx, random, d)
		}
		if err != nil {
			return nil, err
		}
	}
	return own, noteBegun(tx, random, own)
}

// stackOfEvent returns the stack whose service an event changes, or whose network it removes; otherwise "".
func stackOfEvent(e model.Event) string {
	if service, ok := e.New.(*api.Service); ok {
		return stackname.FromLabel(service.GetSpec().GetAnnotations())
	}
	switch old := e.Old.(type) {
	case *api.Service:
		return stackname.FromLabel(old.GetSpec().GetAnnotations())
	case *api.Network:
		if e.Kind == model.Remove {
			return stackname.FromLabel(old.GetSpec().GetAnnotations())
		}
	}
	return ""
}

// apply applies an event of its stack to a deployment. If that makes the deployment obsolete, it returns what the
// author did.
func apply(tx *store.Tx, d *skepv1.Deployment, e model.Event, w Write) string {
	old, _ := e.Old.(*api.Service)
	updated, _ := e.New.(*api.Service)
	name := model.NameOf(cmp.Or(updated, old))
	own := serviceOf(d, name)
	var current *skepv1.Rollout
	if updated != nil {
		current = rollout.CurrentOf(tx.Snapshot(), updated)
	}
	version := updated.GetSpecVersion().GetIndex()
	began := old == nil || old.GetSpecVersion().GetIndex() != version && current.GetFirstSpecVersion() == version
	switch {
	case w.Deployment == d.GetId() && updated != nil:
		MarkDeployed(d, &skepv1.DeploymentService{Name: name, ServiceId: updated.GetId(), RolloutId: current.GetId(), BeganRollout: began})
	case w.Deployment == d.GetId():
	case w.Automatic && w.Rollback:
		Fail(tx, d, "the stack was rolled back automatically")
	case w.Automatic:
	case w.Rollback || began && rollout.IsRollback(current):
		return "rolled back service " + name
	case e.Kind == model.Remove:
		if own.GetName() != "" {
			Stop(d, Stopped)
			Fail(tx, d, model.CallerName(w.Who)+" removed service "+name)
		}
		if !hasServices(tx.Snapshot(), d.GetStack()) {
			return "removed the stack"
		}
	case began || !d.GetOptions().GetOverwrite():
		// `docker stack deploy` does not announce itself, but writes every service.
		own.Overwritten = true
		if !slices.ContainsFunc(d.GetServices(), func(s *skepv1.DeploymentService) bool { return !s.GetOverwritten() }) {
			return "updated all its services"
		}
	}
	return ""
}
