package cmdutil

import (
	"context"
	"time"

	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

const (
	pollInterval = 300 * time.Millisecond
	// outageTimeout is how long a command that waits outlasts the lack of a leader.
	outageTimeout = 2 * time.Minute
)

// Poll repeats a request until isDone accepts its response. It outlasts a leader change.
func Poll[Response any](ctx context.Context, a *App, request Request[Response], isDone func(Response) bool) error {
	d, err := a.Manager(ctx)
	if err != nil {
		return err
	}
	for answered := time.Now(); ; {
		switch response, err := Send(ctx, d, request); {
		case err == nil && isDone(response):
			return nil
		case err == nil:
			answered = time.Now()
		case !deploy.Transient(err) || time.Since(answered) > outageTimeout:
			return err
		}
		if backoff.Sleep(ctx, pollInterval) != nil {
			return context.Cause(ctx)
		}
	}
}
