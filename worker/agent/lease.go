package agent

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/core/model"
)

// Leases ends containers whose time is over, whether a daemon runs or not. *keeper.Keeper
// implements it and says more.
type Leases interface {
	// Now reads the clock of the leases.
	Now() time.Duration
	Renew(ctx context.Context, until time.Duration, containerIDs ...string) error
	Release(ctx context.Context, containerIDs ...string) error
	Leases(ctx context.Context) (map[string]time.Duration, error)
}

const (
	// leaseEvery is how often managers are asked for more time, as a part of the time given.
	leaseEvery = 10
	// leaseAgain is the pause after a renewal that failed here, and the shortest one.
	leaseAgain = time.Second
	// leaseIdle is the pause while no task needs a lease. One that does ends it.
	leaseIdle = time.Hour
)

// fence keeps the leases of this node's fenced tasks.
type fence struct {
	leases Leases
	worker *worker
	log    *slog.Logger
	clock  func() time.Duration // the boot clock

	mu      sync.Mutex
	until   time.Duration   // what managers have granted, by clock; zero while nobody asks them
	holds   map[string]bool // containers that have a lease
	kept    bool            // whether all fenced containers have one
	granted chan struct{}   // closed and replaced when until has moved
	wanted  chan struct{}   // has a value when a container has or needs its first lease
}

func newFence(cfg *Config, w *worker) *fence {
	return &fence{
		leases: cfg.Leases, worker: w, log: cfg.Log, clock: cfg.Leases.Now,
		holds: map[string]bool{}, granted: make(chan struct{}), wanted: make(chan struct{}, 1),
	}
}

func fenced(t *api.Task) bool { return model.Fenced(t.GetServiceAnnotations()) }

// containers returns the containers of fenced tasks that run or may be started.
func (f *fence) containers() []string {
	f.worker.mu.Lock()
	defer f.worker.mu.Unlock()
	var ids []string
	for _, m := range f.worker.tasks {
		task, _ := m.current()
		id := task.GetStatus().GetContainer().GetContainerId()
		if fenced(task) && id != "" && task.GetStatus().GetState() <= api.TaskState_RUNNING {
			ids = append(ids, id)
		}
	}
	return ids
}

// resume finds out whether the containers that run already have their leases, as they do unless
// what keeps them ended together with the last daemon.
func (f *fence) resume(ctx context.Context) {
	leases, err := f.leases.Leases(ctx)
	if err != nil {
		f.log.Warn("leases of fenced tasks not read", slog.Any("error", err))
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.kept = true
	for id := range leases {
		f.holds[id] = true
	}
	for _, id := range f.containers() {
		f.kept = f.kept && f.holds[id]
	}
}

// keeps reports whether managers may rely on the leases.
func (f *fence) keeps() bool {
	if f == nil {
		return false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.kept
}

// run asks the manager of a session for time as long as there are fenced tasks.
func (f *fence) run(ctx context.Context, conn grpc.ClientConnInterface, session string, changed func()) error {
	client := skepv1.NewPresenceClient(conn)
	for {
		wait, err := f.extend(ctx, client, session, changed)
		if status.Code(err) == codes.Unimplemented { // a Docker manager replaces without asking
			<-ctx.Done()
			return ctx.Err()
		}
		if err != nil {
			return err
		}
		timer := time.NewTimer(wait)
		select {
		case <-ctx.Done():
			timer.Stop()
			return ctx.Err()
		case <-f.wanted:
			timer.Stop()
		case <-timer.C:
		}
	}
}

// extend asks for more time if there is a lease or need for one, and returns when to look again.
// It calls changed once managers may rely on the leases.
func (f *fence) extend(ctx context.Context, client skepv1.PresenceClient, session string, changed func()) (time.Duration, error) {
	ids, kept := f.containers(), f.keeps()
	f.mu.Lock()
	idle := kept && len(f.holds) == 0 && len(ids) == 0
	if idle {
		f.until = 0
	}
	f.mu.Unlock()
	if idle {
		return leaseIdle, nil
	}
	// Before the call: the manager counts from its answer, and so ends later.
	asked := f.clock()
	call, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	resp, err := client.Lease(call, &skepv1.LeaseRequest{SessionId: session})
	if err != nil {
		return 0, err
	}
	lease := resp.GetLease().AsDuration()
	if err := f.renew(ctx, asked+lease, ids); err != nil {
		f.log.Warn("leases of fenced tasks not renewed, trying again", slog.Any("error", err))
		return leaseAgain, nil
	}
	if !kept {
		changed()
	}
	return max(leaseAgain, lease/leaseEvery), nil
}

// renew moves the end of all leases, and forgets those of containers that ended.
func (f *fence) renew(ctx context.Context, until time.Duration, ids []string) error {
	if len(ids) > 0 {
		if err := f.leases.Renew(ctx, until, ids...); err != nil {
			return err
		}
	}
	f.mu.Lock()
	now := map[string]bool{}
	for _, id := range ids {
		now[id] = true
	}
	var ended []string
	for id := range f.holds {
		if !now[id] {
			ended = append(ended, id)
		}
	}
	f.until, f.holds, f.kept = until, now, true
	close(f.granted)
	f.granted = make(chan struct{})
	f.mu.Unlock()
	if len(ended) == 0 {
		return nil
	}
	return f.leases.Release(ctx, ended...)
}

// begin gives a task's container its first lease, if the task is fenced. It waits until a manager has
// granted time, as a fenced task must not start on a node that none hears.
func (f *fence) begin(ctx context.Context, task *api.Task, id string) error {
	if f == nil || !fenced(task) {
		return nil
	}
	for {
		f.mu.Lock()
		until, granted := f.until, f.granted
		f.mu.Unlock()
		if until > f.clock() {
			if err := f.leases.Renew(ctx, until, id); err != nil {
				return model.Wrap(model.Unavailable, err, "get a lease for the fenced task")
			}
			f.mu.Lock()
			f.holds[id] = true
			f.mu.Unlock()
			f.want() // little of that time may be left
			return nil
		}
		f.want()
		select {
		case <-granted:
		case <-ctx.Done():
			return fmt.Errorf("wait for a manager to let the fenced task run: %w", ctx.Err())
		}
	}
}

// want has a manager asked for time soon.
func (f *fence) want() {
	select {
	case f.wanted <- struct{}{}:
	default: // it is about to be
	}
}
