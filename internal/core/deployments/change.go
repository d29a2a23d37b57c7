package deployments

import (
	"io"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// maxText bounds the progress and the error in a record, in bytes.
const maxText = 2 << 10

// StackOf returns the stack of a deployment's resource, or "" for a resource of another kind.
func StackOf(r *api.Resource) string {
	if r.GetKind() != model.DeploymentKind {
		return ""
	}
	return strings.TrimPrefix(model.NameOf(r), model.DeploymentKind+"/")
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
	for _, text := range []*string{&d.Waiting, &d.Error} {
		*text = strings.ToValidUTF8((*text)[:min(len(*text), maxText)], "")
	}
	return Records().Put(tx, random, d.GetStack(), d)
}

// Remove removes the record of a stack, if it has one.
func Remove(tx *store.Tx, stack string) error {
	if r := Records().Resource(tx.Snapshot(), stack); r != nil {
		return tx.Remove(model.Resources, r.GetId())
	}
	return nil
}

// Fail ends a running deployment with a reason, and drops its specs. The caller stores it.
func Fail(tx *store.Tx, d *skepv1.Deployment, reason string) {
	if d.GetError() != "" {
		return
	}
	d.Error, d.Ended, d.Waiting = reason, timestamppb.New(tx.Now()), ""
	for _, service := range d.GetServices() {
		service.Definition = nil
	}
}

// Expire removes the deployments that failed more than an age ago, if their stacks have no services.
func Expire(tx *store.Tx, age time.Duration) error {
	for _, d := range All(tx.Snapshot()) {
		if d.Error == "" || tx.Now().Sub(d.Ended) <= age || hasServices(tx.Snapshot(), d.Stack) {
			continue
		}
		if err := Remove(tx, d.Stack); err != nil {
			return err
		}
	}
	return nil
}

func hasServices(s *store.Snapshot, stack string) bool {
	for service := range s.Services() {
		if stackname.Same(stackname.FromLabel(service.GetSpec().GetAnnotations()), stack) {
			return true
		}
	}
	return false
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
// once it has ended, and otherwise marks the service as deployed, so that no leader repeats it.
func Record(tx *store.Tx, random io.Reader, w Write) error {
	if w.Deployment != "" {
		if _, err := Running(tx.Snapshot(), w.Deployment); err != nil {
			return err
		}
	}
	for _, e := range slices.Clone(tx.Events()) {
		d := Records().Get(tx.Snapshot(), stackOfEvent(e))
		if d == nil {
			continue
		}
		var err error
		if superseded(tx, d, e, w) {
			err = Remove(tx, d.GetStack())
		} else if e.Table == model.Services {
			err = Put(tx, random, d)
		}
		if err != nil {
			return err
		}
	}
	return nil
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

// superseded applies an event of its stack to a deployment, and reports whether the deployment is obsolete.
func superseded(tx *store.Tx, d *skepv1.Deployment, e model.Event, w Write) bool {
	object := e.New
	if e.Kind == model.Remove {
		object = e.Old
	}
	name := model.NameOf(object)
	own := new(skepv1.DeploymentService) // stays unused if the service is not part of the deployment
	if i := slices.IndexFunc(d.GetServices(), func(s *skepv1.DeploymentService) bool { return s.GetName() == name }); i >= 0 {
		own = d.GetServices()[i]
	}
	switch {
	case w.Deployment == d.GetId() && e.Kind != model.Remove:
		own.ServiceId, own.Overwritten = object.GetId(), false
	case w.Automatic && w.Rollback:
		Fail(tx, d, "the stack was rolled back automatically")
	case w.Automatic:
	case w.Rollback || startsRollback(e):
		return true
	case e.Kind == model.Remove:
		if e.Table == model.Services && own.GetName() != "" {
			Fail(tx, d, w.Who+" removed service "+name)
		}
		return !hasServices(tx.Snapshot(), d.GetStack())
	default:
		// `docker stack deploy` does not announce itself, but writes every service.
		own.Overwritten = true
		return !slices.ContainsFunc(d.GetServices(), func(s *skepv1.DeploymentService) bool { return !s.GetOverwritten() })
	}
	return false
}

// startsRollback reports whether an event returns a service to its previous spec.
func startsRollback(e model.Event) bool {
	old, _ := e.Old.(*api.Service)
	updated, _ := e.New.(*api.Service)
	return updated.GetUpdateStatus().GetState() == api.UpdateStatus_ROLLBACK_STARTED &&
		old.GetUpdateStatus().GetState() != api.UpdateStatus_ROLLBACK_STARTED
}
