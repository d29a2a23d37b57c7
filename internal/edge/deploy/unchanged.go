package deploy

import (
	"context"
	"fmt"

	"github.com/moby/moby/api/types/swarm"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/lifecycle"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/rollout"
	"github.com/skep-dev/skep/internal/core/verdict"
	"github.com/skep-dev/skep/internal/core/warning"
)

// skipUnchanged handles a service that already has the spec of the files: it only refreshes its registry credentials and
// its defaults. An update would resume a paused release and run a job again. It fails if the service's last release did.
// It returns false for a service that needs an update after all, such as a job that has stopped with its deployment.
func (p *Deployment) skipUnchanged(ctx context.Context, s swarm.Service, ready *readyService) (left bool, err error) {
	name := s.Spec.Name
	w := newWatch(s.ID, verdict.Success)
	failure := w.poll(ctx, p.skep)
	r := w.Last.GetRollout()
	if r == nil {
		return false, failure
	}
	paused, rolledBack := r.GetPaused(), rollout.RolledBack(r)
	switch {
	case r.GetAbandoned() && w.Last.GetGaveUp() != nil:
		ready.restarts, ready.reason = true, "runs again: its last deployment has failed"
		return false, nil
	case paused && w.Progress.Verb == "complete" && w.Progress.Running == w.Progress.Want:
		return false, nil // versions before 0.6.0 paused the update of a migration that succeeded
	case !paused && s.JobStatus == nil:
		failure = nil // the wait reports it
	}
	if err := p.refresh(ctx, s.ID, skepclient.RefreshRequest{RegistryAuth: ready.auth, Defaults: newDefaults(s, ready)}); err != nil {
		return false, fmt.Errorf("refresh service %s: %w", name, err)
	}
	switch {
	case failure != nil && paused && lifecycle.NodeRanOutOfMemory(r.GetCause().GetError()):
		return false, fmt.Errorf("%w\nthe files do not change %s, so it stays paused: free memory on the node, then run `skep resume %[2]s`",
			failure, name)
	case failure != nil && paused && rollout.Returns(r): // another rollback would undo this one
		return false, fmt.Errorf("%w\nthe files do not change %s, so it stays paused: deploy a fix, or run `skep resume %s`", failure, name, name)
	case failure != nil && paused:
		return false, fmt.Errorf("%w\nthe files do not change %s, so it stays paused: deploy a fix, "+
			"or run `skep rollback %s` or `skep resume %s`", failure, name, name, name)
	case failure != nil:
		return false, failure
	case rolledBack && ready.unresolved:
		return false, fmt.Errorf("service %s was rolled back, and it is unknown whether the files ask for the image that it runs: "+
			"deploy again when the registry answers", name)
	case rolledBack:
		p.report("unchanged service %s: its last update was rolled back to what the files describe", name)
	case s.Spec.Labels[workload.DefaultsLabel] == "":
		p.report("unchanged service %s: it gets Skep's defaults in place of Docker's, and no task restarts", name)
	default:
		p.report("unchanged service %s", name)
	}
	ready.skipped, ready.rollout, ready.version = true, r.GetId(), 0
	return true, nil
}

// refresh stores what may change in a service without an update, and records where its images are.
func (p *Deployment) refresh(ctx context.Context, id string, req skepclient.RefreshRequest) error {
	refreshed, err := p.skep.RefreshService(ctx, id, req)
	if err != nil {
		return err
	}
	p.warn(warning.Image, refreshed.Warnings...)
	return nil
}
