// Package schedules is the leader's controller for scheduled jobs and one-off commands. It runs the decider of
// core/task/jobs for each job that has changed or is due, and compares the leader's clock with those of the other
// managers.
//
// The goroutine of Run owns all state of a term, which is rebuilt from the store. A swarm without such jobs has no
// timer. Requests of users are served by control/features/jobs.
package schedules

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"google.golang.org/grpc"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/jobs"
	"github.com/skep-dev/skep/internal/core/task/orch"
)

const (
	// clockInterval is how often the clocks are read. Timers do not notice that a wall clock was set.
	clockInterval = 15 * time.Second
	// A transaction holds at most batchJobs jobs, and ends once their records have batchBytes.
	batchJobs  = 50
	batchBytes = 256 << 10
	// retryDelay follows a write that was refused.
	retryDelay = 10 * time.Second
)

// Config is what a Controller needs. Only Clock and Registerer may be nil.
type Config struct {
	State replica.State
	// Members returns the managers, and Dial a connection to one of them, which the controller does not close.
	Members func() []*api.RaftMember
	Dial    func(addr string) (*grpc.ClientConn, error)
	// Clock is this manager's wall clock; nil means time.Now.
	Clock      func() time.Time
	Log        *slog.Logger
	Registerer prometheus.Registerer
}

// Controller starts and ends runs while this manager leads. It implements skepv1.ClocksServer at all times.
type Controller struct {
	skepv1.UnimplementedClocksServer

	cfg     Config
	results *prometheus.CounterVec
}

// New returns a Controller and registers its metrics.
func New(cfg Config) *Controller {
	if cfg.Clock == nil {
		cfg.Clock = time.Now
	}
	return &Controller{cfg: cfg, results: promauto.With(cfg.Registerer).NewCounterVec(prometheus.CounterOpts{
		Name: "skep_job_runs_total", Help: "The runs of scheduled jobs and one-off commands that this leader ended or skipped.",
	}, []string{"result"})}
}

// job is what a term knows about one job.
type job struct {
	wake time.Time
	// since is when this leader first saw the newest run in its phase.
	phase phase
	since time.Time
}

type phase struct {
	number uint64
	ended  bool
}

// term is the state of one term of leadership.
type term struct {
	*Controller

	cursor *replica.Cursor
	jobs   map[string]*job // by service ID
	dirty  map[string]bool
	wake   time.Time // no job wakes earlier
	clocks clocks
}

// Run does the leader's work until ctx ends, or until it cannot write.
func (c *Controller) Run(ctx context.Context) error {
	t := &term{Controller: c, cursor: c.cfg.State.Follow(), jobs: map[string]*job{}, dirty: map[string]bool{}}
	t.markAll()
	for {
		if err := t.pass(ctx); err != nil {
			return fmt.Errorf("run scheduled jobs: %w", err)
		}
		if !t.wait(ctx) {
			return nil
		}
		events, reset := t.cursor.Drain()
		if reset {
			t.markAll()
		}
		for _, e := range events {
			t.note(e)
		}
	}
}

// wait returns when the state has changed or something is due. It returns false when ctx ends.
func (t *term) wait(ctx context.Context) bool {
	var alarm <-chan time.Time
	if len(t.jobs) > 0 {
		timer := time.NewTimer(time.Until(model.Earlier(t.wake, t.clocks.at.Add(clockInterval))))
		defer timer.Stop()
		alarm = timer.C
	}
	select {
	case <-ctx.Done():
	case <-t.cursor.Changed():
	case <-alarm:
	}
	return ctx.Err() == nil
}

func (t *term) markAll() {
	s := t.cursor.Snapshot()
	for service := range s.Services() {
		if workload.HasRuns(service.GetSpec()) {
			t.dirty[service.GetId()] = true
		}
	}
	for r := range s.Below(model.JobKind) {
		t.dirty[jobs.ServiceOf(r)] = true
	}
}

// note marks the jobs that an event may affect.
func (t *term) note(e model.Event) {
	switch o := cmp.Or(e.New, e.Old).(type) {
	case *api.Service:
		if t.jobs[o.GetId()] != nil || workload.HasRuns(o.GetSpec()) {
			t.dirty[o.GetId()] = true
		}
	case *api.Task:
		over := e.New == nil || model.Terminal(o.GetStatus().GetState()) || o.GetDesiredState() > api.TaskState_COMPLETE
		if over && t.jobs[o.GetServiceId()] != nil {
			t.dirty[o.GetServiceId()] = true
		}
	case *api.Resource:
		if id := jobs.ServiceOf(o); id != "" {
			t.dirty[id] = true
		}
	case *api.Node:
		if old, _ := e.Old.(*api.Node); e.New == nil || orch.Lost(o) != orch.Lost(old) || model.TakesTasks(o) != model.TakesTasks(old) {
			for id, j := range t.jobs {
				if !j.phase.ended {
					t.dirty[id] = true
				}
			}
		}
	}
}

// pass decides the jobs that are marked or due, and writes the plans.
func (t *term) pass(ctx context.Context) error {
	if len(t.jobs) == 0 && len(t.dirty) == 0 {
		return nil
	}
	t.checkClocks(ctx)
	if now := time.Now(); !t.wake.IsZero() && !t.wake.After(now) {
		t.wake = time.Time{}
		for id, j := range t.jobs {
			if !j.wake.IsZero() && !j.wake.After(now) {
				t.dirty[id] = true
			} else {
				t.wake = model.Earlier(t.wake, j.wake)
			}
		}
	}
	var changing []string
	for _, id := range slices.Sorted(maps.Keys(t.dirty)) {
		if !t.decide(t.cursor.Snapshot(), id).Empty() {
			changing = append(changing, id)
		}
	}
	clear(t.dirty)
	for len(changing) > 0 {
		n, err := t.write(ctx, changing)
		if err != nil {
			return err
		}
		changing = changing[n:]
	}
	return nil
}

// checkClocks reads the clocks if that is due. If one was set, all wake times are void.
func (t *term) checkClocks(ctx context.Context) {
	old := t.clocks
	if !old.at.IsZero() && time.Since(old.at) < clockInterval {
		return
	}
	t.clocks = t.readClocks(ctx)
	set := t.clocks.own.Sub(old.own.Add(t.clocks.at.Sub(old.at))).Abs() > time.Second
	wrong := func(c clocks) bool { return c.skew(c.own, c.at).Abs() > jobs.MaxSkew }
	if set || wrong(old) || wrong(t.clocks) {
		for id := range t.jobs {
			t.dirty[id] = true
		}
	}
}

// decide runs the decider for one job, and records when to run it again.
func (t *term) decide(s *store.Snapshot, id string) jobs.Plan {
	now, clock := time.Now(), t.cfg.Clock().Round(0)
	j := cmp.Or(t.jobs[id], new(job))
	newest := jobs.Newest(jobs.Find(s, id))
	if p := (phase{newest.GetNumber(), newest == nil || newest.GetEnded() != nil}); p != j.phase || j.since.IsZero() {
		j.phase, j.since = p, now
	}
	plan := jobs.Decide(jobs.View{State: s, ServiceID: id, Clock: clock, Skew: t.clocks.skew(clock, now), Since: j.since}, now)
	j.wake, t.wake = plan.Wake, model.Earlier(t.wake, plan.Wake)
	t.jobs[id] = j
	if plan.Record == nil {
		delete(t.jobs, id)
	}
	return plan
}

// write decides the first jobs again within one transaction, so that each plan applies to the state that it was made
// from. It returns how many it has handled.
func (t *term) write(ctx context.Context, ids []string) (int, error) {
	ids = ids[:min(len(ids), batchJobs)]
	var plans []jobs.Plan
	s, err := t.cfg.State.Update(ctx, func(tx *store.Tx) error {
		size := 0
		for _, id := range ids {
			plan := t.decide(tx.Snapshot(), id)
			plans = append(plans, plan)
			if err := plan.Apply(tx, rand.Reader); err != nil {
				return err
			}
			size += len(plan.Record.GetSpec())
			if size > batchBytes/3 { // the service has two more specs
				break
			}
		}
		return users.ApproveSockets(tx, rand.Reader, "") // it forgets removed services
	})
	switch {
	case ctx.Err() != nil:
		return len(ids), nil //nolint:nilerr // the term has ended
	case model.KindOf(err) == model.Unavailable && err != nil:
		return 0, err
	case err != nil:
		t.cfg.Log.Error("cannot record the runs of jobs", slog.Any("error", err))
		retry := time.Now().Add(retryDelay)
		for _, id := range ids {
			t.jobs[id] = cmp.Or(t.jobs[id], new(job))
			t.jobs[id].wake, t.wake = retry, model.Earlier(t.wake, retry)
		}
		return len(ids), nil
	}
	for i, plan := range plans {
		t.report(s.Service(ids[i]), plan)
	}
	return len(plans), nil
}

func (t *term) report(service *api.Service, plan jobs.Plan) {
	log := t.cfg.Log.With(slog.String("service_id", service.GetId()), slog.String("service", model.NameOf(service)))
	if run := plan.Ended; run != nil {
		t.results.WithLabelValues(jobs.StateName(run)).Inc()
		log.Info("run ended", slog.Uint64("run", run.GetNumber()), slog.String("result", jobs.StateName(run)))
	}
	if plan.Skipped {
		t.results.WithLabelValues("skipped").Inc()
		log.Warn("run skipped", slog.String("reason", plan.Record.GetNotice().GetText()))
	}
	if run := plan.Started; run != nil {
		log.Info("run started", slog.Uint64("run", run.GetNumber()))
	}
}
