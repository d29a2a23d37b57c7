package deploy

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/verdict"
)

// watch reads one rollout of a service for the judge.
type watch struct {
	verdict.Watch

	request *skepv1.GetRolloutRequest
	// deadline is that of the wait; zero for none.
	deadline time.Time
}

func newWatch(serviceID string, g verdict.Goal) *watch {
	w := &watch{request: &skepv1.GetRolloutRequest{ServiceId: serviceID}}
	w.Goal = g
	return w
}

func (w *watch) read(ctx context.Context, skep *skepclient.Client) (r reading) {
	r.progress, r.err = skep.Rollout(ctx, w.request)
	return r
}

// evaluate is observe for a reading that may have failed. It tolerates transient errors, such as a leader change.
func (w *watch) evaluate(ctx context.Context, r reading) error {
	if r.err == nil {
		return w.observe(r.progress, time.Now())
	}
	err := fmt.Errorf("follow service %s: %w", cmp.Or(w.Progress.Name, w.request.GetServiceId()), r.err)
	switch {
	case ctx.Err() == nil && Transient(err):
		w.Watch = verdict.AfterOutage(w.Watch)
		w.Progress.State = oneLine(err.Error())
	case ctx.Err() == nil || w.Progress == (verdict.Progress{}):
		w.Verdict = verdict.Verdict{State: StateOf(err), Failures: []*deployments.Failure{{Arguments: []string{err.Error()}}}}
		return err
	}
	return nil // if ctx has ended, the caller reports what has not converged
}

// observe judges one observation. Later requests are for the same rollout.
func (w *watch) observe(p *skepv1.RolloutProgress, now time.Time) error {
	if id := p.GetRollout().GetId(); id != 0 && w.Goal != verdict.Replicas {
		w.request.Id = id
	}
	w.Watch = verdict.Judge(w.Watch, p, w.deadline, now)
	return errorOf(w.Verdict)
}

// judged returns what the judge knows about some watches.
func judged(watches []*watch) []verdict.Watch {
	list := make([]verdict.Watch, len(watches))
	for i, w := range watches {
		list[i] = w.Watch
	}
	return list
}
