package deploy

import (
	"errors"

	"github.com/skep-dev/skep/internal/core/release/deployments"
)

// postponedError is the error of a deployment that has changed no service, and may succeed later with the same files.
type postponedError struct {
	reason deployments.Reason
	cause  error
}

// Error implements error.
func (e postponedError) Error() string { return e.cause.Error() }

// Unwrap returns the cause.
func (e postponedError) Unwrap() error { return e.cause }

// ReasonOf returns why a valid deployment has not begun, or "" for any other error.
func ReasonOf(err error) deployments.Reason {
	if errors.Is(err, ErrNeedsConsent) {
		return deployments.NeedsConsent
	}
	postponed, _ := errors.AsType[postponedError](err)
	return postponed.reason
}

// isCautious reports whether the deployment does not begin while an image is unavailable or a job is running.
func (p *Deployment) isCautious() bool { return p.o.Unattended && !p.o.Force }
