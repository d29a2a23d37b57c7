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
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/lifecycle"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

const (
	// pollInterval is the longest time between two polls, and minPollInterval the shortest, which batches the changes of
	// a busy service.
	pollInterval    = 200 * time.Millisecond
	minPollInterval = 20 * time.Millisecond
	// slowPoll is the duration from which a poll is assumed to have waited for the managers to regain their quorum.
	slowPoll = 5 * time.Second
)

// scheduled is the desired state of a job with a schedule. A deployment does not wait for its runs.
const scheduled = "scheduled"

// ErrInterrupted is the error of a wait whose context was canceled.
var ErrInterrupted = errors.New("stopped waiting; updates that have begun continue, and `skep status` shows them")

// Progress receives the progress of a wait after each poll, as one line per service.
type Progress func(lines []string)

// Wait waits until the current rollouts of services have succeeded, or their canaries wait for a promotion. It fails with
// the reason as soon as one cannot succeed.
func Wait(ctx context.Context, d *client.Client, ids []string, show Progress) error {
	return follow(ctx, feedOf(d), watchesOf(ids, verdict), show)
}

// Target is a rollout to wait for. Zero selects the service's current one.
type Target struct {
	ServiceID string
	RolloutID uint64
}

// WaitFor is like Wait for particular rollouts. It also fails if one was rolled back before the wait began.
func WaitFor(ctx context.Context, d *client.Client, targets []Target, show Progress) error {
	watches := make([]*watch, len(targets))
	for i, t := range targets {
		watches[i] = newWatch(t.ServiceID, verdict)
		watches[i].request.Id = t.RolloutID
	}
	return follow(ctx, feedOf(d), watches, show)
}

// WaitForReplicas waits until services have the wanted number of tasks, of any revision, and have kept it for their
// monitor period.
func WaitForReplicas(ctx context.Context, d *client.Client, ids []string, show Progress) error {
	return follow(ctx, feedOf(d), watchesOf(ids, replicas), show)
}

func watchesOf(ids []string, g goal) []*watch {
	watches := make([]*watch, len(ids))
	for i, id := range ids {
		watches[i] = newWatch(id, g)
	}
	return watches
}

// follow evaluates watches until all are done.
func follow(ctx context.Context, from *feed, watches []*watch, show Progress) error {
	defer from.close()
	for {
		readings, slow := from.next(ctx, watches)
		if readings == nil {
			return timeoutError(ctx, watches)
		}
		var lines []string
		all := true
		var errs []error
		for i, w := range watches {
			if slow && ctx.Err() == nil {
				w.loseContact()
			}
			err := w.evaluate(ctx, readings[i])
			if err != nil && errors.Is(ctx.Err(), context.Canceled) {
				return timeoutError(ctx, watches)
			}
			w.failed = err != nil
			if w.failed && w.progress.name == "" {
				return err
			}
			shown := w.progress
			shown.state = lifecycle.WithoutLog(shown.state) // only the error that ends the wait quotes the log
			line := shown.String()
			all = all && w.done
			if err != nil {
				line += ": " + lifecycle.WithoutLog(oneLine(err.Error()))
				errs = append(errs, err)
			}
			lines = append(lines, line)
		}
		if slices.ContainsFunc(watches, func(w *watch) bool { return w.legacy }) {
			lines = append(lines, legacyNote)
		}
		show(lines)
		switch {
		case len(errs) > 0:
			return errors.Join(errs...)
		case all:
			return nil
		}
	}
}

// warnOfTasks reports what Wait has found wrong with the tasks of services that came up.
func (p *Deployment) warnOfTasks() {
	for _, w := range p.waited {
		for _, text := range w.warnings {
			p.warn(warning.Rollout, fmt.Sprintf("warning: service %s: %s", w.progress.name, text))
		}
	}
}

// timeoutError reports what has not converged at the timeout.
func timeoutError(ctx context.Context, watches []*watch) error {
	if !errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return fmt.Errorf("%w: %w", ErrInterrupted, context.Cause(ctx))
	}
	var missing []string
	for _, w := range watches {
		if !w.done {
			missing = append(missing, w.progress.String())
		}
	}
	return fmt.Errorf("%w: %s\n`skep explain SERVICE` says why", errTimedOut, strings.Join(missing, "; "))
}

func oneLine(s string) string {
	first, _, _ := strings.Cut(s, "\n")
	return first
}

// progress is a service's progress toward its desired state.
type progress struct {
	name          string
	running, want int
	old           int    // tasks of an earlier spec that still run
	verb          string // the desired task state: running, complete
	state         string // current activity or problem
}

// progressOf returns the progress of a service toward a goal.
func progressOf(p *skepv1.RolloutProgress, g goal) progress {
	out := progress{
		name: p.GetServiceName(), running: int(p.GetRunning() + p.GetCompleted()), want: int(p.GetWanted()), old: int(p.GetOld()),
		verb: "running", state: p.GetWaiting(),
	}
	switch {
	case g == completed || p.GetJob():
		out.verb, out.running = "complete", int(p.GetSucceeded())
	case p.GetCompleted() > 0 && p.GetCompleted() == p.GetWanted():
		out.verb = "complete"
	case g == replicas:
		out.running, out.old = int(p.GetServing()+p.GetCompleted()), 0
	}
	return out
}

// String formats the progress as one line.
func (p progress) String() string {
	if p.name == "" { // no manager has answered yet
		return p.state
	}
	if p.verb == scheduled {
		return p.name + ": " + scheduled
	}
	s := fmt.Sprintf("%s: %d/%d %s", p.name, p.running, p.want, p.verb)
	if p.old > 0 {
		s = fmt.Sprintf("%s: %d/%d updated, %s running", p.name, p.running, p.want, planfmt.Plural(p.old, "old task"))
	}
	if p.state != "" {
		s += " (" + p.state + ")"
	}
	return s
}

// poll reads the rollout once. An error means that the service cannot reach the goal.
func (w *watch) poll(ctx context.Context, d *client.Client, skep *skepclient.Client) error {
	return w.evaluate(ctx, w.read(ctx, d, skep))
}

func (w *watch) read(ctx context.Context, d *client.Client, skep *skepclient.Client) (r reading) {
	r.progress, r.err = skep.Rollout(ctx, w.request)
	if w.legacy = NotSupported(r.err); w.legacy {
		r.progress, r.err = w.readLegacy(ctx, d)
	}
	return r
}

// evaluate is observe for a reading that may have failed.
func (w *watch) evaluate(ctx context.Context, r reading) error {
	w.deadline, _ = ctx.Deadline()
	if r.err != nil {
		return w.tolerate(ctx, fmt.Errorf("follow service %s: %w", cmp.Or(w.progress.name, w.request.GetServiceId()), r.err))
	}
	return w.observe(r.progress, time.Now())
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

// tolerate tolerates transient errors, such as a leader change, from the first poll on.
func (w *watch) tolerate(ctx context.Context, err error) error {
	if ctx.Err() == nil && Transient(err) {
		w.progress.state = oneLine(err.Error())
		w.loseContact()
		return nil
	}
	if ctx.Err() != nil && w.progress != (progress{}) {
		return nil // the caller reports what has not converged
	}
	return err
}
