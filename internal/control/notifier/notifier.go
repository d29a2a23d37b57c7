// Package notifier delivers notifications. On the leader, it runs the decider of core/status/notify for each target,
// sends the queued messages in order and requests the heartbeat URLs. On every manager, it reports the lack of a leader.
//
// The goroutine of Run owns the state of a term, and each target has goroutines only while a request is in flight. A
// swarm without targets has no timer. Requests of users are served by control/features/notifications.
package notifier

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/status/notify"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/jobs"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

const (
	// interval is how often the problems are evaluated, and minInterval how often at most while events arrive.
	interval    = 10 * time.Second
	minInterval = time.Second
	// The delay after a failed delivery doubles from firstRetry to lastRetry.
	firstRetry = 5 * time.Second
	lastRetry  = 5 * time.Minute
	// beatInterval is the time between heartbeats.
	beatInterval = time.Minute
)

// Config is what a Notifier needs. Sender, Clock and Registerer may be zero.
type Config struct {
	State replica.State
	// Problems returns the problems in a snapshot, which may be scoped, with all their names.
	Problems func(context.Context, *store.Snapshot) []*skepv1.Problem
	// HasLeader reports whether the manager NodeID knows a leader.
	HasLeader func() bool
	NodeID    string
	Sender    Sender
	// Clock returns the time for messages; nil means time.Now.
	Clock      func() time.Time
	Log        *slog.Logger
	Registerer prometheus.Registerer
}

// Notifier sends the notifications of one manager.
type Notifier struct {
	cfg      Config
	attempts *prometheus.CounterVec
}

// New returns a Notifier and registers its metrics.
func New(cfg Config) *Notifier {
	if cfg.Clock == nil {
		cfg.Clock = time.Now
	}
	return &Notifier{cfg: cfg, attempts: promauto.With(cfg.Registerer).NewCounterVec(prometheus.CounterOpts{
		Name: "skep_notification_attempts_total", Help: "The attempts of this manager to deliver a notification.",
	}, []string{"result"})}
}

func (n *Notifier) send(ctx context.Context, t *skepv1.NotifyTarget, m *skepv1.Notification) error {
	err := n.cfg.Sender.Send(ctx, t, n.cfg.State.View().Cluster().GetId(), m)
	if err == nil {
		n.attempts.WithLabelValues("delivered").Inc()
	} else if ctx.Err() == nil {
		n.attempts.WithLabelValues("failed").Inc()
		n.cfg.Log.Warn("notification not delivered", slog.String("target", t.GetName()), slog.Any("error", err))
	}
	return err
}

// target is what a term knows about one target.
type target struct {
	name string
	// id is that of its resource, which distinguishes it from a later target with the same name.
	id    string
	since map[string]time.Time
	// settings are those of the last evaluation.
	settings *skepv1.NotifyTarget
	// sending and beating are set while a request is in flight.
	sending, beating bool
	retry, beat      time.Time
	delay            time.Duration
}

// result is the outcome of a request. messageID is "" for a heartbeat.
type result struct {
	target    *target
	messageID string
	err       error
}

// term is the state of one term of leadership.
type term struct {
	*Notifier

	cursor   *replica.Cursor
	targets  map[string]*target // by resource ID
	results  chan result
	requests sync.WaitGroup
	// evaluated is when the problems were last evaluated, and next when they are again; zero means never.
	evaluated, next time.Time
}

// Run does the leader's work until ctx ends, or until it cannot write.
func (n *Notifier) Run(ctx context.Context) error {
	t := &term{Notifier: n, cursor: n.cfg.State.Follow(), results: make(chan result)}
	defer t.requests.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	err := t.evaluate(ctx)
	for err == nil && ctx.Err() == nil {
		err = t.step(ctx)
	}
	if ctx.Err() != nil {
		return nil
	}
	return fmt.Errorf("send notifications: %w", err)
}

// step waits for one occurrence and handles it.
func (t *term) step(ctx context.Context) error {
	var alarm <-chan time.Time
	if !t.next.IsZero() {
		timer := time.NewTimer(time.Until(t.next))
		defer timer.Stop()
		alarm = timer.C
	}
	select {
	case <-ctx.Done():
	case <-t.cursor.Changed():
		if events, reset := t.cursor.Drain(); reset || slices.ContainsFunc(events, t.urgent) {
			t.next = model.Earlier(t.next, t.evaluated.Add(minInterval))
		}
	case r := <-t.results:
		return t.record(ctx, r)
	case <-alarm:
		return t.evaluate(ctx)
	}
	return nil
}

// urgent reports whether an event adds or removes a target, or may have to be announced at once.
func (t *term) urgent(e model.Event) bool {
	if notify.Records().Concerns(e) {
		return e.Old == nil || e.New == nil
	}
	if len(t.targets) == 0 {
		return false
	}
	if service := t.cursor.Snapshot().Service(rollout.ServiceOf(e.New)); service != nil {
		event := func(o model.Object) (notify.Finding, bool) {
			r, _ := o.(*api.Resource)
			return notify.EventOf(service, rollout.Current(rollout.Records().Decode(r)))
		}
		was, _ := event(e.Old)
		is, happened := event(e.New)
		return happened && !maps.Equal(was.Subjects, is.Subjects)
	}
	if deployments.Histories().Concerns(e) {
		old, _ := e.Old.(*api.Resource)
		updated, _ := e.New.(*api.Resource)
		return notify.HasNewVerdict(old, updated)
	}
	return jobs.BeginsToFail(e)
}

// evaluate decides for all targets, and starts the requests that are due.
func (t *term) evaluate(ctx context.Context) error {
	s, known := t.cfg.State.View(), t.targets
	t.targets, t.evaluated, t.next = map[string]*target{}, time.Now(), time.Time{}
	problems := map[string][]*skepv1.Problem{} // by stacks
	for resource := range s.Below(model.NotifyKind) {
		r := notify.Records().Decode(resource)
		if r == nil {
			continue
		}
		one := cmp.Or(known[resource.GetId()], &target{name: r.GetTarget().GetName(), id: resource.GetId()})
		t.targets[one.id], t.next = one, model.Earlier(t.next, t.evaluated.Add(interval))
		if !proto.Equal(one.settings, r.GetTarget()) { // a new URL or key need not wait for the delay that the old one has caused
			one.settings, one.retry, one.beat, one.delay = r.GetTarget(), time.Time{}, time.Time{}, 0
		}
		if r.GetTarget().GetUrl() != "" {
			view, stacks := s, r.GetTarget().GetStacks()
			if len(stacks) > 0 {
				view = s.For(&scope.Visibility{Scope: users.ScopeIn(s, stacks)})
			}
			key := strings.Join(stacks, ",")
			if _, ok := problems[key]; !ok {
				problems[key] = t.cfg.Problems(ctx, view)
			}
			clock := t.cfg.Clock()
			findings := append(notify.Findings(view, r.GetTarget(), problems[key]), notify.Outages(view, clock)...)
			findings = append(findings, notify.MemoryKills(view, clock)...)
			if r.GetTarget().GetDeployments() {
				findings = append(findings, notify.Deployments(view, clock)...)
			}
			plan := notify.Decide(notify.View{Record: r, Findings: findings, Since: one.since, Clock: clock, NewID: newID}, t.evaluated)
			if err := t.write(ctx, one, r, plan.Record); err != nil {
				return err
			}
			r, one.since, t.next = plan.Record, plan.Since, model.Earlier(t.next, plan.Wake)
		}
		t.start(ctx, one, r)
	}
	return nil
}

// write replaces the record of a target, unless the target has been removed. Only this goroutine changes records,
// except that a successful test clears a rejection, and that an admin may change the target, whose change then wins.
func (t *term) write(ctx context.Context, one *target, old, updated *skepv1.NotifyRecord) error {
	if proto.Equal(old, updated) {
		return nil
	}
	_, err := t.cfg.State.Update(ctx, func(tx *store.Tx) error {
		resource, _ := tx.Snapshot().Get(model.Resources, one.id).(*api.Resource)
		current := notify.Records().Decode(resource)
		if current == nil {
			return nil
		}
		if current.GetTarget().GetDeployments() != updated.GetTarget().GetDeployments() {
			notify.StartDeployments(updated, tx.Snapshot(), tx.Now())
		}
		updated.Target = current.GetTarget()
		return notify.Records().Put(tx, rand.Reader, one.name, updated)
	})
	if err != nil && model.KindOf(err) != model.Unavailable && ctx.Err() == nil { // this must not end the term
		t.cfg.Log.Error("cannot record the notifications of a target", slog.String("target", one.name), slog.Any("error", err))
		one.retry = time.Now().Add(lastRetry)
		return nil
	}
	return err
}

// start sends the oldest message and the heartbeat of a target, if they are due.
func (t *term) start(ctx context.Context, one *target, r *skepv1.NotifyRecord) {
	request := func(messageID string, do func() error) {
		t.requests.Go(func() {
			select {
			case t.results <- result{one, messageID, do()}:
			case <-ctx.Done():
			}
		})
	}
	now := time.Now()
	switch {
	case len(r.GetQueue()) == 0 || one.sending:
	case one.retry.After(now):
		t.next = model.Earlier(t.next, one.retry)
	default:
		one.sending = true
		request(r.GetQueue()[0].GetId(), func() error { return t.send(ctx, r.GetTarget(), r.GetQueue()[0]) })
	}
	switch {
	case r.GetTarget().GetHeartbeatUrl() == "" || one.beating:
	case one.beat.After(now):
		t.next = model.Earlier(t.next, one.beat)
	default:
		one.beating, one.beat = true, now.Add(beatInterval)
		request("", func() error { return t.cfg.Sender.Beat(ctx, r.GetTarget()) })
	}
}

// record stores the outcome of a request, and starts the next.
func (t *term) record(ctx context.Context, res result) error {
	one := res.target
	resource, _ := t.cfg.State.View().Get(model.Resources, one.id).(*api.Resource)
	old := notify.Records().Decode(resource)
	if old == nil {
		return nil
	}
	r, failure := proto.CloneOf(old), ""
	if res.err != nil {
		failure = res.err.Error()
	}
	switch {
	case res.messageID == "":
		one.beating, r.HeartbeatError = false, failure
	case res.err != nil && !rejected(res.err):
		one.delay = min(max(2*one.delay, firstRetry), lastRetry)
		one.sending, one.retry, r.Error = false, time.Now().Add(one.delay), failure
	default:
		one.sending, one.delay, r.Error = false, 0, ""
		if res.err != nil {
			r.Dropped, r.Rejection, r.RejectedAt = r.GetDropped()+1, failure, timestamppb.New(t.cfg.Clock())
		}
		r.Queue = slices.DeleteFunc(r.GetQueue(), func(m *skepv1.Notification) bool { return m.GetId() == res.messageID })
	}
	if err := t.write(ctx, one, old, r); err != nil {
		return err
	}
	t.start(ctx, one, r)
	return nil
}
