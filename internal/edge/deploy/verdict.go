package deploy

import (
	"context"
	"errors"
	"net/http"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/deployments"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
)

// This file turns the errors of a deployment into the states of its summary.

var (
	errTimedOut = errors.New("timed out before all services ran")
	errReplaced = errors.New("another update or rollback has replaced this deployment")
)

// buildError is the error of a build.
type buildError struct{ error }

// Unwrap returns the cause.
func (e buildError) Unwrap() error { return e.error }

// WaitForRecord is Deployment.Wait for a deployment that the leader has completed. It returns the warnings about its tasks.
func WaitForRecord(
	ctx context.Context, docker *client.Client, skep *skepclient.Client, record *skepv1.Deployment, show Progress,
) (warnings []string, _ error) {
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
	return warning.Texts(p.warned), err
}

// StateOf returns the verdict for the result of updating services, or of waiting for them.
func StateOf(err error) deployments.State {
	response, _ := errors.AsType[*skepclient.Error](err)
	isRemoved := errdefs.IsNotFound(err) || response != nil && response.StatusCode == http.StatusNotFound
	switch {
	case err == nil:
		return deployments.Deployed
	case errors.Is(err, errReplaced), isRemoved:
		return deployments.Replaced
	case errors.Is(err, errTimedOut):
		return deployments.TimedOut
	case Transient(err):
		return deployments.Interrupted
	}
	return deployments.Failed
}

// IsTimeout reports whether a wait has ended without a result.
func IsTimeout(err error) bool { return errors.Is(err, errTimedOut) }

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
