package deploy

import (
	"context"
	"errors"
	"net/http"

	"github.com/containerd/errdefs"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/verdict"
)

// This file turns the errors of a deployment into the states of its summary.

// verdictError passes a verdict to a caller that also has other errors.
type verdictError struct {
	state deployments.State
	text  string
}

// Error implements error.
func (e verdictError) Error() string { return e.text }

// errorOf returns nil unless a verdict is that the goal cannot be reached.
func errorOf(v verdict.Verdict) error {
	if !v.IsMissed() {
		return nil
	}
	return verdictError{v.State, v.Reason()}
}

// codedError is an error of the client with the failure that its summary gets.
type codedError struct {
	error
	failure *deployments.Failure
}

// Unwrap returns the cause.
func (e codedError) Unwrap() error { return e.error }

// WithCode returns an error whose FailureOf has a code. service may be "".
func WithCode(err error, code deployments.Code, service string) error {
	return codedError{err, deployments.NewFailure(code, service)}
}

// FailureOf returns the failure for an error of the client, or nil if it has no code.
func FailureOf(err error) *deployments.Failure {
	if errors.Is(err, ErrNeedsConsent) {
		return deployments.NewFailure(deployments.CodeNeedsConsent, "")
	}
	coded, _ := errors.AsType[codedError](err)
	return coded.failure
}

// StateOf returns the verdict for the result of updating services, or of waiting for them.
func StateOf(err error) deployments.State {
	missed, isVerdict := errors.AsType[verdictError](err)
	response, _ := errors.AsType[*skepclient.Error](err)
	isRemoved := errdefs.IsNotFound(err) || response != nil && response.StatusCode == http.StatusNotFound
	switch {
	case err == nil:
		return deployments.Deployed
	case isVerdict:
		return missed.state
	case isRemoved:
		return deployments.Replaced
	case Transient(err):
		return deployments.Interrupted
	}
	return deployments.Failed
}

// StateBeforeChanges returns the verdict for the error of a deployment that has changed no service.
func StateBeforeChanges(err error, isUnattended bool) deployments.State {
	switch reason := ReasonOf(err); {
	case errors.Is(err, context.Canceled):
		return deployments.Stopped
	case reason == deployments.NeedsConsent && isUnattended:
		return deployments.Held
	case reason == deployments.ImageUnavailable, reason == deployments.JobRunning:
		return deployments.Waiting
	case Transient(err):
		return deployments.Interrupted
	case FailureOf(err).GetCode() == deployments.CodeBuildFailed:
		return deployments.BuildFailed
	}
	return deployments.Refused
}
