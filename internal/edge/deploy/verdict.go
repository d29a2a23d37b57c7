package deploy

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/deployments"
	"github.com/skep-dev/skep/internal/core/rollout"
	"github.com/skep-dev/skep/internal/core/routes"
	"github.com/skep-dev/skep/internal/core/verdict"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// This file turns the errors of a deployment into the states of its summary.

// verdictError passes the verdict of a wait to a caller that also has other errors.
type verdictError struct{ verdict.Verdict }

// Error returns the reason.
func (e verdictError) Error() string { return e.Reason }

// errorOf returns nil unless a verdict is that the goal cannot be reached.
func errorOf(v verdict.Verdict) error {
	if !v.IsMissed() {
		return nil
	}
	return verdictError{v}
}

// verdictOf returns the verdict in an error, or the zero value.
func verdictOf(err error) verdict.Verdict {
	e, _ := errors.AsType[verdictError](err)
	return e.Verdict
}

// buildError is the error of a build.
type buildError struct{ error }

// Unwrap returns the cause.
func (e buildError) Unwrap() error { return e.error }

// Outcome has what a wait has found besides its error.
type Outcome struct {
	// Warnings are about the tasks.
	Warnings []string
	// HasCanaries is set if the canaries of a service wait for their promotion.
	HasCanaries bool
	// IsFailureElsewhere is set if only services have failed that the deployment has not changed.
	IsFailureElsewhere bool
}

// WaitForRecord is Deployment.Wait, and the check of the routes, for a deployment that the leader has completed.
func WaitForRecord(
	ctx context.Context, docker *client.Client, skep *skepclient.Client, record *skepv1.Deployment, show Progress,
) (Outcome, error) {
	p := New(docker, skep, &compose.Stack{Name: record.GetStack()},
		Options{Timeout: record.GetOptions().GetTimeout().AsDuration(), NewProgress: func() Progress { return show }})
	p.ready = map[string]*readyService{}
	for _, stored := range record.GetServices() {
		s := compose.Service{Key: stored.GetName()}
		s.Spec.Name = s.Key
		p.stack.Services, p.ready[s.Key] = append(p.stack.Services, s), new(readyService)
	}
	p.adopt(record)
	err := p.Wait(ctx)
	outcome, hasOwnFailure := Outcome{Warnings: warning.Texts(p.warned)}, false
	for i, w := range p.waited {
		outcome.HasCanaries = outcome.HasCanaries || rollout.HasCanaries(w.Last.GetRollout())
		if now := w.Progress; err == nil && now.Running < now.Want && !rollout.HasCanaries(w.Last.GetRollout()) {
			const text = "warning: service %s has only %d of %d tasks after its rollout: see `skep explain %[1]s`"
			outcome.Warnings = append(outcome.Warnings, fmt.Sprintf(text, now.Name, now.Running, now.Want))
		}
		hasOwnFailure = hasOwnFailure || w.Verdict.IsMissed() && !p.ready[p.order[i]].skipped
	}
	if err != nil {
		outcome.IsFailureElsewhere = !hasOwnFailure
		return outcome, err
	}
	return outcome, p.checkRoutes(ctx)
}

// WaitOnLeader is WaitWithin with the leader's in-process client.
func WaitOnLeader(ctx context.Context, skep *skepclient.Client, ids []string, timeout time.Duration) error {
	return followWithin(ctx, timeout, &feed{skep: skep}, watchesOf(ids, verdict.Success), func([]string) {})
}

// checkRoutes returns Routes.Refusal for services of which only the names are known.
func (p *Deployment) checkRoutes(ctx context.Context) error {
	routed, _ := p.docker.ServiceList(ctx, client.ServiceListOptions{ // as in RoutesOf
		Filters: StackFilter(p.stack.Name).Add("label", routes.AuthLabel),
	})
	stack := &compose.Stack{Name: p.stack.Name}
	for _, s := range routed.Items {
		if p.ready[s.Spec.Name] != nil {
			stack.Services = append(stack.Services, compose.Service{Spec: s.Spec})
		}
	}
	return RoutesOf(ctx, p.skep, stack).Refusal
}

// StateOf returns the verdict for the result of updating services, or of waiting for them.
func StateOf(err error) deployments.State {
	response, _ := errors.AsType[*skepclient.Error](err)
	isRemoved := errdefs.IsNotFound(err) || response != nil && response.StatusCode == http.StatusNotFound
	switch {
	case err == nil:
		return deployments.Deployed
	case verdictOf(err).IsMissed():
		return verdictOf(err).State
	case isRemoved:
		return deployments.Replaced
	case Transient(err):
		return deployments.Interrupted
	}
	return deployments.Failed
}

// StateBeforeChanges returns the verdict for the error of a deployment that has changed no service.
func StateBeforeChanges(err error, isUnattended bool) deployments.State {
	_, isBuild := errors.AsType[buildError](err)
	switch reason := ReasonOf(err); {
	case errors.Is(err, context.Canceled):
		return deployments.Stopped
	case reason == deployments.NeedsConsent && isUnattended:
		return deployments.Held
	case reason == deployments.ImageUnavailable, reason == deployments.JobRunning:
		return deployments.Waiting
	case Transient(err):
		return deployments.Interrupted
	case isBuild:
		return deployments.BuildFailed
	}
	return deployments.Refused
}
