package agent

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
)

const testLease = 40 * time.Second

// leaseOf is a manager that grants leases.
type leaseOf struct {
	skepv1.UnimplementedPresenceServer
}

func (leaseOf) Lease(context.Context, *skepv1.LeaseRequest) (*skepv1.LeaseResponse, error) {
	return &skepv1.LeaseResponse{Lease: durationpb.New(testLease)}, nil
}

// leases records the leases of containers, and kills nothing.
type leases struct {
	mu      sync.Mutex
	until   map[string]time.Duration
	renewed int
}

func (*leases) Now() time.Duration { return time.Duration(time.Now().UnixNano()) }

func (l *leases) Renew(_ context.Context, until time.Duration, ids ...string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.renewed++
	for _, id := range ids {
		l.until[id] = until
	}
	return nil
}

func (l *leases) Release(_ context.Context, ids ...string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, id := range ids {
		delete(l.until, id)
	}
	return nil
}

func (l *leases) Leases(context.Context) (map[string]time.Duration, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.until), nil
}

func (l *leases) count() (held, renewed int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.until), l.renewed
}

func fencedTask(id string, desired api.TaskState) *api.Task {
	t := task(id, desired)
	t.ServiceAnnotations = &api.Annotations{Name: "db", Labels: map[string]string{volumespec.FenceLabel: "true"}}
	return t
}

func TestFencedTasksHaveLeases(t *testing.T) {
	inBubble(t, func(r *rig) {
		r.halt()
		l := &leases{until: map[string]time.Duration{}}
		r.leases = l
		r.start()
		r.assign(fencedTask("t1", api.TaskState_RUNNING), task("t2", api.TaskState_RUNNING))
		r.want("t1", api.TaskState_RUNNING, 2, 2)
		until, _ := l.Leases(t.Context())
		if len(until) != 1 {
			t.Fatalf("leases %v, want one of the fenced task", until)
		}
		for _, at := range until {
			if left := at - l.Now(); left <= 0 || left > testLease {
				t.Errorf("the lease ends in %v, want at most %v", left, testLease)
			}
		}
		_, before := l.count()
		time.Sleep(testLease)
		if _, after := l.count(); after < before+leaseEvery-1 {
			t.Errorf("%d renewals in %v", after-before, testLease)
		}
		d, err := r.agent.describe(t.Context())
		if err != nil || d.GetEngine().GetLabels()[nodespec.LeaseLabel] != "true" {
			t.Errorf("the node describes itself as %v, %v", d, err)
		}
		r.assign(fencedTask("t1", api.TaskState_SHUTDOWN), task("t2", api.TaskState_RUNNING))
		r.want("t1", api.TaskState_SHUTDOWN, 1, 2)
		time.Sleep(testLease)
		if held, _ := l.count(); held != 0 {
			t.Errorf("%d leases of a task that ended", held)
		}
	})
}

// If the keeper exited with the previous daemon, fenced containers have no lease. The new daemon does not let managers
// rely on leases until it has renewed them.
func TestLostLeasesAreNotReliedOn(t *testing.T) {
	inBubble(t, func(r *rig) {
		r.halt()
		l := &leases{until: map[string]time.Duration{}}
		r.leases = l
		r.start()
		r.assign(fencedTask("t1", api.TaskState_RUNNING))
		r.halt()
		ids := slices.Collect(maps.Keys(l.until))
		if err := l.Release(t.Context(), ids...); err != nil {
			t.Fatal(err)
		}
		f := newFence(&r.agent.cfg, r.agent.worker)
		f.load(t.Context())
		if f.resume(); f.keeps() {
			t.Error("leases that are gone are relied on")
		}
		r.start()
		if held, _ := l.count(); held != 1 || !r.agent.fence.keeps() {
			t.Errorf("%d leases after the restart, relied on %v", held, r.agent.fence.keeps())
		}
	})
}

// Only a task that was killed after its lease had expired has that as its cause.
func TestExpiredLeaseIsNamed(t *testing.T) {
	for _, outage := range []time.Duration{0, time.Second, 2 * testLease} {
		inBubble(t, func(r *rig) {
			r.halt()
			l := &leases{until: map[string]time.Duration{}}
			r.leases = l
			r.start()
			r.assign(fencedTask("t1", api.TaskState_RUNNING))
			held, _ := l.Leases(t.Context())
			if outage > 0 {
				r.halt()
				time.Sleep(outage)
			}
			for id := range held {
				if err := r.engine.Kill(t.Context(), id, "KILL"); err != nil {
					t.Fatal(err)
				}
			}
			if outage > 0 {
				r.start()
			}
			r.assign(fencedTask("t1", api.TaskState_RUNNING))
			r.want("t1", api.TaskState_FAILED, 0, 1)
			if err := r.m.err("t1"); strings.HasSuffix(err, lifecycle.LeaseExpired) != (outage > testLease) {
				t.Errorf("after an outage of %v, the error is %q", outage, err)
			}
		})
	}
}

// silent has no keeper to kill containers, and waits for one.
type silent struct{ leases }

func (*silent) Renew(ctx context.Context, _ time.Duration, _ ...string) error {
	<-ctx.Done()
	return ctx.Err()
}

// Fenced tasks that wait for their lease do not block other tasks.
func TestWaitingForLeasesDoesNotBlockOtherTasks(t *testing.T) {
	inBubble(t, func(r *rig) {
		r.halt()
		r.leases = new(silent)
		r.start()
		var tasks []any
		for i := range maxConcurrentStarts {
			tasks = append(tasks, fencedTask(fmt.Sprintf("fenced-%d", i), api.TaskState_RUNNING))
		}
		r.assign(tasks...)
		r.assign(append(tasks, task("free", api.TaskState_RUNNING))...)
		r.want("free", api.TaskState_RUNNING, 1, maxConcurrentStarts+1)
	})
}
