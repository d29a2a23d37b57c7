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
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rollout"
	"github.com/skep-dev/skep/internal/core/warning"
)

const (
	// maxText bounds the progress, the error and each message in a record, in bytes.
	maxText = 2 << 10
	// maxWarnings bounds the warnings in a record.
	maxWarnings = 100
)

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

// Put stores the record of a stack. It deletes the definitions of a deployment that has ended, which have credentials.
func Put(tx *store.Tx, random io.Reader, d *skepv1.Deployment) error {
	if d.GetEnded() != nil {
		if err := RemoveParts(tx, d); err != nil {
			return err
		}
	}
	return Records().Put(tx, random, d.GetStack(), d)
}

func bounded(text string) string { return strings.ToValidUTF8(text[:min(len(text), maxText)], "") }

// Report adds a message to a record.
func Report(d *skepv1.Deployment, kind skepv1.DeploymentMessage_Kind, text string) {
	d.Messages = append(d.Messages, &skepv1.DeploymentMessage{Kind: kind, Text: bounded(text)})
}

// Warn adds a warning or a note to a record, unless it has that text, or too many.
func Warn(d *skepv1.Deployment, code warning.Code, text string) {
	added := &skepv1.DeploymentMessage{Kind: skepv1.DeploymentMessage_KIND_WARNING, Text: bounded(text), Code: string(code)}
	if known := Warnings(d); len(known) < maxWarnings && !slices.Contains(known, added.GetText()) {
		d.Messages = append(d.Messages, added)
	}
}

// Warnings returns the warnings and notes in a record.
func Warnings(d *skepv1.Deployment) (texts []string) {
	for _, m := range d.GetMessages() {
		if m.GetKind() == skepv1.DeploymentMessage_KIND_WARNING {
			texts = append(texts, m.GetText())
		}
	}
	return texts
}

// ReportWait records the progress of a wait for a dependency. first is set for a new wait.
func ReportWait(d *skepv1.Deployment, text string, first bool) {
	if last := len(d.GetMessages()) - 1; !first && last >= 0 && d.GetMessages()[last].GetKind() == skepv1.DeploymentMessage_KIND_PROGRESS {
		d.Messages = d.GetMessages()[:last]
	}
	Report(d, skepv1.DeploymentMessage_KIND_PROGRESS, text)
	d.Waiting = bounded(text)
}

// MarkDeployed records that a service of a deployment is deployed, with its rollout and whether the deployment began that.
func MarkDeployed(d *skepv1.Deployment, service *api.Service, rolloutID uint64, began bool) {
	own := ServiceOf(d, model.NameOf(service))
	own.Position = uint32(len(d.GetServices()) - Remaining(d) + 1)
	own.ServiceId, own.RolloutId, own.BeganRollout, own.Overwritten = service.GetId(), rolloutID, began, false
	d.Waiting = ""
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

// ServiceOf returns a service of a deployment, or an unused one if it has none of that name.
func ServiceOf(d *skepv1.Deployment, name string) *skepv1.DeploymentService {
	if i := slices.IndexFunc(d.GetServices(), func(s *skepv1.DeploymentService) bool { return s.GetName() == name }); i >= 0 {
		return d.GetServices()[i]
	}
	return new(skepv1.DeploymentService)
}

// Omits reports whether a service of a deployment's stack is not in its files. One-off commands never are.
func Omits(d *skepv1.Deployment, service *api.Service) bool {
	a := service.GetSpec().GetAnnotations()
	isInFiles := ServiceOf(d, a.GetName()).GetName() != "" || slices.Contains(d.GetOptions().GetKeep(), a.GetName())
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
		own, err = Running(tx.Snapshot(), w.Deployment)
		if err != nil {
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
	own := ServiceOf(d, name)
	var current *skepv1.Rollout
	if updated != nil {
		current = rollout.CurrentOf(tx.Snapshot(), updated)
	}
	version := updated.GetSpecVersion().GetIndex()
	began := old == nil || old.GetSpecVersion().GetIndex() != version && current.GetFirstSpecVersion() == version
	switch {
	case w.Deployment == d.GetId() && updated == nil:
		d.Removed = append(d.Removed, name)
		Report(d, skepv1.DeploymentMessage_KIND_CHANGE, "removed service "+name)
	case w.Deployment == d.GetId() && own.GetName() == "":
		Report(d, skepv1.DeploymentMessage_KIND_CHANGE, "moved the routes of service "+name)
	case w.Deployment == d.GetId() && own.GetSkipped(): // it only gets new credentials or defaults
	case w.Deployment == d.GetId():
		MarkDeployed(d, updated, current.GetId(), began)
		reportWrite(d, own, old == nil)
	case w.Automatic && w.Rollback:
		Fail(tx, d, NewFailure(CodeStackRolledBack, ""))
	case w.Automatic:
	case w.Rollback || began && rollout.IsRollback(current):
		return "rolled back service " + name
	case e.Kind == model.Remove:
		if own.GetName() != "" {
			Stop(d, Stopped)
			Fail(tx, d, NewFailure(CodeServiceRemoved, name, model.CallerName(w.Who)))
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

func reportWrite(d *skepv1.Deployment, service *skepv1.DeploymentService, isNew bool) {
	verb := "updated"
	if isNew {
		verb = "created"
	}
	Report(d, skepv1.DeploymentMessage_KIND_CHANGE, verb+" service "+service.GetName())
	if service.GetReason() != "" { // on its own line, because scripts match the other
		Report(d, skepv1.DeploymentMessage_KIND_CHANGE, "service "+service.GetName()+" "+service.GetReason())
	}
}
