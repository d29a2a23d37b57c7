package agent

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
)

// Leases stops containers whose lease has expired, even while no daemon runs. See *keeper.Keeper, which implements it.
type Leases interface {
	// Now reads the clock of the leases.
	Now() time.Duration
	Renew(ctx context.Context, until time.Duration, containerIDs ...string) error
	Release(ctx context.Context, containerIDs ...string) error
	Leases(ctx context.Context) (map[string]time.Duration, error)
}

const (
	// leaseEvery is the number of renewals per lease duration.
	leaseEvery = 10
	// leaseRetryDelay is the delay after a local renewal failure, and the minimum interval between renewals.
	leaseRetryDelay = time.Second
	// leaseIdle is the interval while no task needs a lease. A task that needs one interrupts the wait.
	leaseIdle = time.Hour
)

// fence renews the leases of this node's fenced tasks.
type fence struct {
	leases Leases
	worker *worker
	log    *slog.Logger
	clock  func() time.Duration // the boot clock

	mu      sync.Mutex
	until   time.Duration            // expiry granted by the managers, on clock; zero while idle
	holds   map[string]time.Duration // expiry of each container's lease
	lapsed  map[string]bool          // containers whose lease had expired before the last renewal
	kept    bool                     // whether all fenced containers have a lease
	waiting int                      // calls of await
	granted chan struct{}            // closed and replaced when until has moved
	wanted  chan struct{}            // signaled when a container gets or needs its first lease
}

func newFence(cfg *Config, w *worker) *fence {
	return &fence{
		leases: cfg.Leases, worker: w, log: cfg.Log, clock: cfg.Leases.Now,
		holds: map[string]time.Duration{}, granted: make(chan struct{}), wanted: make(chan struct{}, 1),
	}
}

func fenced(t *api.Task) bool { return volumespec.FencedTask(t) }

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

// load reads the leases of the previous daemon. It precedes the tasks, which ask whether their lease has expired.
func (f *fence) load(ctx context.Context) {
	leases, err := f.leases.Leases(ctx)
	if err != nil {
		f.log.Warn("leases of fenced tasks not read", slog.Any("error", err))
	}
	maps.Copy(f.holds, leases)
}

// resume checks whether the running containers still have leases. They do unless the keeper exited along with the
// previous daemon.
func (f *fence) resume() {
	ids := f.containers()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.kept = !slices.ContainsFunc(ids, func(id string) bool { return f.holds[id] == 0 })
}

// expired reports whether the container of a fenced task, which has just been found dead, had outlived its lease.
func (f *fence) expired(task *api.Task, id string) bool {
	if f == nil || !fenced(task) {
		return false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.lapsed[id] || f.holds[id] <= f.clock()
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

// run renews the lease with the session's manager while there are fenced tasks.
func (f *fence) run(ctx context.Context, conn grpc.ClientConnInterface, session string, changed func()) error {
	client := skepv1.NewPresenceClient(conn)
	for {
		wait, err := f.extend(ctx, client, session, changed)
		if status.Code(err) == codes.Unimplemented { // Docker managers do not support leases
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

// extend renews the lease if one is held or needed, and returns the delay until the next renewal. It calls changed
// when the managers can begin to rely on the leases.
func (f *fence) extend(ctx context.Context, client skepv1.PresenceClient, session string, changed func()) (time.Duration, error) {
	ids, kept := f.containers(), f.keeps()
	f.mu.Lock()
	idle := kept && len(f.holds) == 0 && len(ids) == 0 && f.waiting == 0
	if idle {
		f.until = 0
	}
	f.mu.Unlock()
	if idle {
		return leaseIdle, nil
	}
	// Read the clock before the call. The manager counts from its response, so the lease expires here first.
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
		return leaseRetryDelay, nil
	}
	if !kept {
		changed()
	}
	return max(leaseRetryDelay, lease/leaseEvery), nil
}

// renew extends all leases to until, and releases those of containers that have exited.
func (f *fence) renew(ctx context.Context, until time.Duration, ids []string) error {
	if len(ids) > 0 {
		if err := f.leases.Renew(ctx, until, ids...); err != nil {
			return err
		}
	}
	f.mu.Lock()
	holds := make(map[string]time.Duration, len(ids))
	f.lapsed = make(map[string]bool, len(ids))
	for _, id := range ids {
		holds[id], f.lapsed[id] = until, f.holds[id] <= f.clock()
	}
	var ended []string
	for id := range f.holds {
		if holds[id] == 0 {
			ended = append(ended, id)
		}
	}
	f.until, f.holds, f.kept = until, holds, true
	close(f.granted)
	f.granted = make(chan struct{})
	f.mu.Unlock()
	if len(ended) == 0 {
		return nil
	}
	return f.leases.Release(ctx, ended...)
}

// begin gives a fenced task's container its first lease. It waits for a manager to grant one, because a fenced task
// must not start on a node that is cut off from the managers.
func (f *fence) begin(ctx context.Context, task *api.Task, id string) error {
	if f == nil || !fenced(task) {
		return nil
	}
	until, err := f.await(ctx)
	if err != nil {
		return err
	}
	if err := f.leases.Renew(ctx, until, id); err != nil {
		return model.Wrap(model.Unavailable, err, "get a lease for the fenced task")
	}
	f.mu.Lock()
	f.holds[id] = until
	delete(f.lapsed, id)
	f.mu.Unlock()
	f.want() // the current lease may be about to expire
	return nil
}

// await returns the expiry of the node's lease, once a manager has granted one that has not expired.
func (f *fence) await(ctx context.Context) (time.Duration, error) {
	count := func(n int) {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.waiting += n
	}
	count(1)
	defer count(-1)
	for {
		f.mu.Lock()
		until, granted := f.until, f.granted
		f.mu.Unlock()
		if until > f.clock() {
			return until, nil
		}
		f.want()
		select {
		case <-granted:
		case <-ctx.Done():
			return 0, fmt.Errorf("wait for a manager to let the fenced task run: %w", ctx.Err())
		}
	}
}

// want triggers a lease renewal.
func (f *fence) want() {
	select {
	case f.wanted <- struct{}{}:
	default: // already triggered
	}
}
