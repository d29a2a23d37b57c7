package deploy

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/verdict"
)

const (
	// pollInterval is the longest time between two polls, and minPollInterval the shortest, which batches the changes of
	// a busy service.
	pollInterval    = 200 * time.Millisecond
	minPollInterval = 20 * time.Millisecond
	// slowPoll is the duration from which a poll is assumed to have waited for the managers to regain their quorum.
	slowPoll = 5 * time.Second
)

// ErrInterrupted is the error of a wait whose context was canceled.
var ErrInterrupted = errors.New("stopped waiting; updates that have begun continue, and `skep status` shows them")

// Progress receives the progress of a wait after each poll, as one line per service.
type Progress func(lines []string)

// Wait waits until the current rollouts of services have succeeded, or their canaries wait for a promotion. It fails with
// the reason as soon as one cannot succeed.
func Wait(ctx context.Context, d *client.Client, ids []string, show Progress) error {
	return follow(ctx, feedOf(d), watchesOf(ids, verdict.Success), show)
}

// WaitWithin is Wait with a timeout as in Options.
func WaitWithin(ctx context.Context, d *client.Client, ids []string, timeout time.Duration, show Progress) error {
	return followWithin(ctx, timeout, feedOf(d), watchesOf(ids, verdict.Success), show)
}

// Target is a rollout to wait for. Zero selects the service's current one.
type Target struct {
	ServiceID string
	RolloutID uint64
}

// WaitFor is like Wait for particular rollouts. It also fails if one was rolled back before the wait began.
func WaitFor(ctx context.Context, d *client.Client, targets []Target, show Progress) error {
	return follow(ctx, feedOf(d), watchesFor(targets), show)
}

// WaitForWithin is WaitFor with a timeout as in Options.
func WaitForWithin(ctx context.Context, d *client.Client, targets []Target, timeout time.Duration, show Progress) error {
	return followWithin(ctx, timeout, feedOf(d), watchesFor(targets), show)
}

func watchesFor(targets []Target) []*watch {
	watches := make([]*watch, len(targets))
	for i, t := range targets {
		watches[i] = newWatch(t.ServiceID, verdict.Success)
		watches[i].request.Id = t.RolloutID
	}
	return watches
}

// WaitForReplicas waits until services have the wanted number of tasks, of any revision, and have kept it for their
// monitor period.
func WaitForReplicas(ctx context.Context, d *client.Client, ids []string, show Progress) error {
	return follow(ctx, feedOf(d), watchesOf(ids, verdict.Replicas), show)
}

func watchesOf(ids []string, g verdict.Goal) []*watch {
	watches := make([]*watch, len(ids))
	for i, id := range ids {
		watches[i] = newWatch(id, g)
	}
	return watches
}

// followWithin is follow with a timeout as in Options.
func followWithin(ctx context.Context, timeout time.Duration, from *feed, watches []*watch, show Progress) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	limit := verdict.Limit{Deadline: time.Now().Add(cmp.Or(timeout, DefaultTimeout))}
	expiry := time.AfterFunc(time.Until(limit.Deadline), func() { cancel(context.DeadlineExceeded) })
	defer expiry.Stop()
	from.deadline = limit.Deadline
	return follow(ctx, from, watches, func(lines []string) {
		if timeout == 0 {
			limit = verdict.Extend(limit, judged(watches), time.Now())
			from.deadline = limit.Deadline
			expiry.Reset(time.Until(limit.Deadline))
		}
		show(lines)
	})
}

// follow evaluates watches until all are done.
func follow(ctx context.Context, from *feed, watches []*watch, show Progress) error {
	defer from.close()
	end, _ := ctx.Deadline()
	for {
		readings, slow := from.next(ctx, watches)
		if readings == nil {
			return timeoutError(ctx, watches)
		}
		var lines []string
		for i, w := range watches {
			w.deadline = model.Earlier(end, from.deadline)
			if slow && ctx.Err() == nil {
				w.Watch = verdict.AfterOutage(w.Watch)
			}
			switch err := w.evaluate(ctx, readings[i]); {
			case err != nil && ctx.Err() != nil && !hasExpired(ctx):
				return timeoutError(ctx, watches)
			case err != nil && w.Progress.Name == "":
				return err
			}
			lines = append(lines, w.Line())
		}
		show(lines)
		if v := verdict.Combine(judged(watches)); !v.IsOpen() {
			return errorOf(v)
		}
	}
}

// timeoutError reports what has not converged at the timeout.
func timeoutError(ctx context.Context, watches []*watch) error {
	if !hasExpired(ctx) {
		return fmt.Errorf("%w: %w", ErrInterrupted, context.Cause(ctx))
	}
	return errorOf(verdict.TimedOut(judged(watches)))
}

func hasExpired(ctx context.Context) bool {
	return errors.Is(context.Cause(ctx), context.DeadlineExceeded)
}

func oneLine(s string) string {
	first, _, _ := strings.Cut(s, "\n")
	return first
}

// Transient reports whether an error may pass by itself, as during a leader change or a restart of the daemon.
func Transient(err error) bool {
	if response := (*skepclient.Error)(nil); errors.As(err, &response) {
		return response.StatusCode == http.StatusServiceUnavailable || response.StatusCode == http.StatusInternalServerError
	}
	if op := (*net.OpError)(nil); errors.As(err, &op) {
		return op.Op != "remote error" // a TLS alert, such as for a revoked certificate
	}
	if _, transport := errors.AsType[*url.Error](err); transport { // such as the exit of ssh
		_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
		return !untrusted && !errors.Is(err, context.Canceled) && !errors.Is(err, context.DeadlineExceeded)
	}
	return errdefs.IsUnavailable(err) || errdefs.IsInternal(err) || client.IsErrConnectionFailed(err) || errors.Is(err, io.ErrUnexpectedEOF)
}

// mayPass reports whether a wait for the leader's result goes on after an error: all do, except a manager's refusal.
func mayPass(err error) bool {
	response, _ := errors.AsType[*skepclient.Error](err)
	return response == nil || Transient(err) || response.StatusCode == http.StatusGatewayTimeout
}
