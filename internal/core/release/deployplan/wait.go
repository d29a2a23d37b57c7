package deployplan

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/verdict"
	"github.com/skep-dev/skep/internal/core/status/health"
)

const (
	// readInterval is the longest time between two observations of a service, whose outcome also depends on nodes and on
	// time. A wait for many services takes readTime for each instead.
	readInterval = 200 * time.Millisecond
	readTime     = 4 * time.Millisecond
	// routedInterval replaces it while a single service, such as a dependency, waits for nodes to route to its tasks. That
	// usually takes milliseconds, and its end changes no record.
	routedInterval = 20 * time.Millisecond
)

// watch follows one rollout of a service. A rolloutID of zero becomes that of the current one.
type watch struct {
	verdict.Watch
	name, serviceID string
	rolloutID       uint64
}

// watchOf follows the rollout of a service that was deployed.
func watchOf(s *skepv1.DeploymentService, goal verdict.Goal) watch {
	w := watch{name: s.GetName(), serviceID: s.GetServiceId(), rolloutID: s.GetRolloutId()}
	w.Subject = verdict.Subject{Goal: goal, Changed: !s.GetSkipped(), Begun: s.GetBeganRollout()}
	return w
}

// watches follows all services that were deployed, in that order.
func (d *decision) watches() (list []watch) {
	for _, s := range slices.SortedFunc(slices.Values(d.run.GetServices()), func(a, b *skepv1.DeploymentService) int {
		return cmp.Compare(a.GetPosition(), b.GetPosition())
	}) {
		list = append(list, watchOf(s, verdict.Success))
	}
	return list
}

// wait is one wait for some services. An observation makes a copy.
type wait struct {
	// key distinguishes it from the other waits of its deployment.
	key     string
	watches []watch
	limit   verdict.Limit
	// readAt is when all services were last read.
	readAt time.Time
	// isNew is set after the first observation.
	isNew bool
	// awaitsEach makes it judge each service on its own: a verdict is final, and the others go on.
	awaitsEach bool
}

func (d *decision) timeout() time.Duration {
	return cmp.Or(d.run.GetOptions().GetTimeout().AsDuration(), verdict.DefaultTimeout)
}

// observe begins a wait, or continues the current one if that has its key.
func (d *decision) observe(w wait) *wait {
	if current := d.memory.wait; current != nil && current.key == w.key {
		w = *current
		w.watches, w.isNew = slices.Clone(current.watches), false
	} else {
		w.limit.Deadline, w.isNew = d.now.Add(d.timeout()), true
	}
	isDue := w.isNew || d.now.Sub(w.readAt) >= w.interval()
	if isDue {
		w.readAt = d.now
	}
	for i, one := range w.watches {
		isFinal := w.awaitsEach && !one.Verdict.IsOpen()
		if !isFinal && (isDue || d.Changed[one.serviceID]) {
			w.watches[i] = d.judge(one, w.limit.Deadline)
		}
	}
	if d.run.GetOptions().GetTimeout().AsDuration() == 0 {
		w.limit = verdict.Extend(w.limit, w.judged(), d.now)
	}
	d.memory.wait, d.plan.Wake = &w, w.readAt.Add(w.interval())
	return &w
}

// interval returns the time after which all services are read again.
func (w *wait) interval() time.Duration {
	if len(w.watches) == 1 && w.watches[0].Last.GetUnrouted() > 0 {
		return routedInterval
	}
	return max(readInterval, time.Duration(len(w.watches))*readTime)
}

// endWait forgets the current wait, so that the next one gets a new deadline.
func (d *decision) endWait() { d.memory.wait, d.plan.Wake = nil, time.Time{} }

// judge returns a watch after another observation.
func (d *decision) judge(w watch, deadline time.Time) watch {
	p, err := health.RolloutProgress(d.Visible, &skepv1.GetRolloutRequest{ServiceId: w.serviceID, Id: w.rolloutID}, d.Routed, d.now)
	if err != nil { // the service is gone, or many rollouts have followed
		failure := deployments.NewFailure(deployments.CodeReplaced, w.name)
		if model.KindOf(err) == model.NotFound {
			failure = deployments.NewFailure(deployments.CodeServiceRemoved, w.name, "another client")
		}
		w.Progress.Name, w.Verdict = w.name, missed(deployments.Replaced, failure)
		return w
	}
	w.rolloutID, w.Watch = p.GetRollout().GetId(), verdict.Judge(w.Watch, p, deadline, d.now)
	return w
}

func (w *wait) judged() []verdict.Watch {
	list := make([]verdict.Watch, len(w.watches))
	for i, one := range w.watches {
		list[i] = one.Watch
	}
	return list
}

// outcome returns the verdict of a wait that ends as soon as one service misses its goal.
func (w *wait) outcome(now time.Time) verdict.Verdict {
	v := verdict.Combine(w.judged())
	if v.IsOpen() && w.hasExpired(now) {
		return verdict.TimedOut(w.judged())
	}
	return v
}

func (w *wait) hasExpired(now time.Time) bool { return !now.Before(w.limit.Deadline) }

func (w *wait) lines() (lines []string) {
	for _, one := range w.watches {
		lines = append(lines, one.Line())
	}
	return lines
}

// awaitReported is observe for a wait between two writes, whose progress is in the record.
func (d *decision) awaitReported(w wait) (*wait, verdict.Verdict) {
	observed := d.observe(w)
	deployments.ReportWait(d.run, strings.Join(observed.lines(), "; "), observed.isNew)
	v := observed.outcome(d.now)
	if !v.IsOpen() {
		d.endWait()
	}
	return observed, v
}
