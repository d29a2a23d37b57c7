package gitsource

import (
	"io"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file keeps the list of a stack's services that are not in its files.

// IsOfJob reports whether a caller, as in the audit log, is the job of a stack.
func IsOfJob(who, stack string) bool { return model.CallerName(who) == JobName(stack) }

// Left returns the services that are not in the files, unless they were removed or dismissed, or the stack has been rolled
// back to a release that had them.
func Left(s *store.Snapshot, r *skepv1.GitRecord) []*skepv1.LeftService {
	return slices.DeleteFunc(slices.Clone(r.GetLeft().GetServices()), func(l *skepv1.LeftService) bool {
		return l.GetDismissed() || s.Service(l.GetId()) == nil || hasReturned(s, r.GetSource().GetStack(), l)
	})
}

// hasReturned reports whether a stack has been rolled back, since its last commit, to a revision from before a service
// left.
func hasReturned(s *store.Snapshot, stack string, l *skepv1.LeftService) bool {
	for _, d := range deployments.Summaries(s, stack) {
		if target := d.GetRollback(); target != nil && target.GetService() == "" {
			return target.GetRevision() <= l.GetRevision()
		} else if isDeployedCommit(d) {
			break
		}
	}
	return false
}

// lacksOnlyLeft reports whether a stack differs from its last complete deployment only in that a user has removed
// services that are not in the files.
func lacksOnlyLeft(s *store.Snapshot, r *skepv1.GitRecord) bool {
	var removed []string
	for _, l := range r.GetLeft().GetServices() {
		if list := history.Of(s, l.GetId()); len(list) > 0 && s.Service(l.GetId()) == nil {
			removed = append(removed, list[0].Spec.GetAnnotations().GetName())
		}
	}
	if len(removed) == 0 {
		return false
	}
	stack := r.GetSource().GetStack()
	list := history.OfStack(s, stack)
	at := slices.IndexFunc(list, isCompleteDeployment)
	if at < 0 {
		return false
	}
	isRemoved := func(spec *api.ServiceSpec) bool { return slices.Contains(removed, spec.GetAnnotations().GetName()) }
	list[at].Specs = slices.DeleteFunc(list[at].Specs, isRemoved)
	return history.CurrentOfStack(s, stack, list[at:at+1]) == 0
}

// DismissLeft accepts the services that are not in the files now.
func DismissLeft(r *skepv1.GitRecord) {
	for _, l := range r.GetLeft().GetServices() {
		l.Dismissed = true
	}
}

// NoteLeft renews the list if a deployment of the stack's job has succeeded. run is the leader's deployment.
func NoteLeft(tx *store.Tx, random io.Reader, d *skepv1.DeploymentSummary, run *skepv1.Deployment) error {
	s, stack := tx.Snapshot(), d.GetStack()
	r := Records().Get(s, stack)
	if r == nil || d.GetState() != deployments.Deployed || !IsOfJob(d.GetWho(), stack) {
		return nil
	}
	known, left := r.GetLeft().GetServices(), new(skepv1.LeftServices)
	for service := range s.ServicesOfStack(stack) {
		if !deployments.Omits(run, service) {
			continue
		}
		if at := slices.IndexFunc(known, func(l *skepv1.LeftService) bool { return l.GetId() == service.GetId() }); at >= 0 {
			left.Services = append(left.Services, known[at])
			continue
		}
		wasDeployed := slices.ContainsFunc(history.Of(s, service.GetId()), func(r history.Revision) bool { return IsOfJob(r.Who, stack) })
		left.Services = append(left.Services, &skepv1.LeftService{Id: service.GetId(), WasRemoved: wasDeployed, Revision: revisionBefore(s, d)})
	}
	if proto.Equal(r.GetLeft(), left) {
		return nil
	}
	r.Left = left
	return Records().Put(tx, random, stack, r)
}

// revisionBefore returns the last revision of a stack before one of its deployments.
func revisionBefore(s *store.Snapshot, d *skepv1.DeploymentSummary) uint64 {
	for _, r := range history.OfStack(s, d.GetStack()) {
		if !slices.Contains(deployments.Revisions(d), r.Number) {
			return r.Number
		}
	}
	return 0
}

// TakesRoutes reports whether the deployment of a caller takes routes from the services that are not in its files. The
// files of a user who does not prune may be only a part of the stack.
func TakesRoutes(stack, who string, prunes bool) bool {
	return prunes || IsOfJob(who, stack)
}
