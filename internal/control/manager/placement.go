package manager

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/image/imagecopies"
	"github.com/skep-dev/skep/internal/core/image/signatures"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/network/netpolicy"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/storage/clustervol"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/affinity"
	"github.com/skep-dev/skep/internal/core/task/sched"
)

// proposalsInFlight bounds the entries of one scheduling pass that wait for the log at
// a time; further ones wait.
const proposalsInFlight = 4

// runPlacement runs the scheduler. Events that arrive while a pass is being committed are handled
// in the next one; there is no other batching delay.
func (m *Manager) runPlacement(ctx context.Context) error {
	cursor := m.state.Follow()
	st := schedulerState(cursor.Snapshot())
	for {
		for st.Pending() {
			start := time.Now()
			plan := st.Schedule(start)
			m.metrics.deciding.WithLabelValues("placement").Observe(time.Since(start).Seconds())
			if err := m.place(ctx, st, plan.Changes); err != nil {
				return fmt.Errorf("place tasks: %w", err)
			}
			events, reset := cursor.Drain()
			st = advance(st, cursor.Snapshot(), events, reset)
		}
		var expired <-chan time.Time
		if at := st.Wake(); !at.IsZero() {
			expired = time.After(time.Until(at))
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-expired:
			st.Expire()
		case <-cursor.Changed():
			events, reset := cursor.Drain()
			st = advance(st, cursor.Snapshot(), events, reset)
		}
	}
}

func schedulerState(s *store.Snapshot) *sched.State {
	st := sched.New(s.Nodes(), s.Tasks())
	follow(st, s)
	st.Close(s.ClosedNetworks(), netpolicy.RulesIn(s))
	st.Trust(untrusted(s), false)
	st.Volumes(volumes.Locator(s), false)
	st.Reserve(transfers.Reservations(s, ""))
	st.SetAffinity(affinity.Of(s))
	st.SetClusterVolumes(clustervol.All(s))
	return st
}

// untrusted returns a function that explains why an image must not run, or nil if the swarm requires no signatures.
func untrusted(s *store.Snapshot) func(service, image string) string {
	if len(signatures.All(s)) == 0 {
		return nil
	}
	return func(service, image string) string { return signatures.Refuses(s, service, image) }
}

func advance(st *sched.State, s *store.Snapshot, events []model.Event, reset bool) *sched.State {
	if reset {
		return schedulerState(s)
	}
	st.Trust(untrusted(s), slices.ContainsFunc(events, signatures.Concerns))
	st.Volumes(volumes.Locator(s), slices.ContainsFunc(events, volumes.Concerns))
	if slices.ContainsFunc(events, transfers.Concerns) {
		st.Reserve(transfers.Reservations(s, ""))
	}
	if slices.ContainsFunc(events, st.Affinity().Concerns) {
		st.SetAffinity(affinity.Of(s))
	}
	for _, e := range events {
		st.Apply(e)
		if e.Table == model.Resources {
			follow(st, s)
		}
		if e.Table == model.Networks || e.Table == model.Resources {
			st.Close(s.ClosedNetworks(), netpolicy.RulesIn(s))
		}
	}
	return st
}

// follow passes the swarm-wide policies, defaults and image copies to the scheduler.
func follow(st *sched.State, s *store.Snapshot) {
	st.SetRules(admissionrules.Of(s))
	st.Harden(s.Defaults())
	st.KeepImages(imagecopies.Digests(s))
}

// place proposes placements, in entries of a bounded size. A placement is dropped if its task has
// changed since, which the scheduler learns from an event, or if its node no longer accepts the task,
// which is reported with st.Refuse.
func (m *Manager) place(ctx context.Context, st *sched.State, changes []model.Change) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(proposalsInFlight)
	var mu sync.Mutex
	var refused []*api.Task
	// Tasks of one node go in one entry, where they fit, and so in one message to the node.
	slices.SortStableFunc(changes, func(a, b model.Change) int { return cmp.Compare(nodeOf(a), nodeOf(b)) })
	for len(changes) > 0 {
		part := changes[:fitting(changes)]
		changes = changes[len(part):]
		group.Go(func() error {
			var back []*api.Task
			placed := 0
			_, err := m.state.Update(ctx, func(tx *store.Tx) error {
				for _, c := range part {
					t, ok := c.Object.(*api.Task)
					if !ok || !same(tx.Snapshot(), t) {
						continue
					}
					if t.GetStatus().GetState() == api.TaskState_ASSIGNED {
						n := tx.Snapshot().Node(t.GetNodeId())
						isUnavailable := !model.TakesTasks(n) && !volumespec.KeepsUntilMoved(n, t.GetServiceAnnotations(), t.GetSpec())
						lacksPolicies := !netspec.EnforcesPolicies(n.GetDescription()) && inClosed(tx.Snapshot(), t)
						if isUnavailable || lacksPolicies || volumes.AwaitedRestore(tx.Snapshot(), t, t.GetNodeId()) != "" {
							back = append(back, tx.Snapshot().Task(t.GetId()))
							continue
						}
						placed++
					}
					if err := tx.Update(t); err != nil {
						return err
					}
				}
				return nil
			})
			m.metrics.placements.Add(float64(placed))
			mu.Lock()
			defer mu.Unlock()
			refused = append(refused, back...)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	for _, t := range refused {
		st.Refuse(t)
	}
	return nil
}

// nodeOf returns the node that a task is placed on.
func nodeOf(c model.Change) string {
	t, _ := c.Object.(*api.Task)
	return t.GetNodeId()
}

// inClosed reports whether one of a task's networks is closed.
func inClosed(s *store.Snapshot, t *api.Task) bool {
	return slices.ContainsFunc(t.GetNetworks(), func(a *api.NetworkAttachment) bool {
		return netspec.Closed(s.Network(a.GetNetwork().GetId()))
	})
}
