// Package volumectl creates, attaches, grows, detaches and deletes cluster volumes on the leader. core/storage/clustervol
// decides; this package stores its decisions and calls the controllers of CSI drivers, on whichever node they run.
//
// Each volume has one goroutine, so it has one call at a time and a driver that hangs delays no other volume. Only
// backoffs are kept in memory: a new leader continues from the records.
package volumectl

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/storage/clustervol"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/csidriver"
)

// callTimeout bounds one call to a driver. Drivers continue slow operations, and the repeated call waits for them.
const callTimeout = 2 * time.Minute

// Controller runs on the leader. All fields must be set.
type Controller struct {
	State replica.State
	// Tunnel connects to a handler on a node until ctx ends.
	Tunnel func(ctx context.Context, nodeID, handler string) (net.Conn, error)
	Log    *slog.Logger
}

// Run works for one term of leadership, until ctx ends.
func (c Controller) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	r := &router{volumes: map[string]*volume{}, start: func(v *volume) {
		v.Controller = c
		group.Go(func() error { return v.run(ctx) })
	}}
	group.Go(func() error {
		cursor := c.State.Follow()
		for events, reset := []model.Event(nil), true; ; {
			r.route(cursor.Snapshot(), events, reset)
			var err error
			events, reset, err = cursor.Next(ctx)
			if err != nil {
				return err
			}
		}
	})
	return group.Wait()
}

// router passes changes of the state to the goroutines of the volumes that they concern.
type router struct {
	start func(*volume)

	mu      sync.Mutex
	volumes map[string]*volume
}

func (r *router) route(s *store.Snapshot, events []model.Event, reset bool) {
	r.mu.Lock() // throughout, so that no volume is decided with only some of its tasks
	defer r.mu.Unlock()
	if reset {
		for t := range s.Tasks() {
			r.noteTask(t, true)
		}
		for v := range clustervol.All(s) {
			r.volume(v.GetId()).signal()
		}
	}
	for _, e := range events {
		switch e.Table { //nolint:exhaustive // the others do not concern volumes
		case model.Volumes:
			r.volume(e.ID()).signal()
		case model.Tasks:
			if t, ok := e.New.(*api.Task); ok {
				r.noteTask(t, true)
			} else if t, ok := e.Old.(*api.Task); ok {
				r.noteTask(t, false)
			}
		case model.Nodes:
			for _, v := range r.volumes {
				v.signal()
			}
		}
	}
}

// noteTask signals the volumes of a task. Callers hold mu.
func (r *router) noteTask(t *api.Task, exists bool) {
	for _, a := range t.GetVolumes() {
		v := r.volume(a.GetId())
		v.tasks[t.GetId()] = true
		if !exists {
			delete(v.tasks, t.GetId())
		}
		v.signal()
	}
}

// volume returns the state of a volume's goroutine, which it starts if necessary. Callers hold mu.
func (r *router) volume(id string) *volume {
	v := r.volumes[id]
	if v == nil {
		v = &volume{
			id: id, router: r, wake: make(chan struct{}, 1), tasks: map[string]bool{},
			removed: map[string]time.Time{}, retries: map[clustervol.Call]*retry{},
		}
		r.volumes[id] = v
		r.start(v)
	}
	return v
}

// volume is the state of one volume's goroutine.
type volume struct {
	Controller

	id     string
	router *router
	wake   chan struct{}
	tasks  map[string]bool // IDs of the tasks that were given the volume; guarded by router.mu
	// removed holds when each node with an attachment was first found to be removed.
	removed map[string]time.Time
	retries map[clustervol.Call]*retry
}

// retry is the backoff of a call that failed.
type retry struct {
	failures int
	at       time.Time
	// node is the controller that was called. Another one is tried at once.
	node string
}

func (v *volume) signal() {
	select {
	case v.wake <- struct{}{}:
	default: // already signaled
	}
}

// run reconciles the volume until it is gone.
func (v *volume) run(ctx context.Context) error {
	for {
		wake, err := v.reconcile(ctx)
		if err != nil {
			return fmt.Errorf("reconcile cluster volume %s: %w", v.id, err)
		}
		if v.retire() {
			return nil
		}
		var due <-chan time.Time
		if !wake.IsZero() {
			due = time.After(time.Until(wake))
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-v.wake:
		case <-due:
		}
	}
}

// retire reports whether the volume is gone and nothing has happened since the last pass. The router then starts a new
// goroutine if it needs one.
func (v *volume) retire() bool {
	gone := clustervol.Get(v.State.View(), v.id) == nil
	v.router.mu.Lock()
	defer v.router.mu.Unlock()
	if !gone || len(v.wake) > 0 {
		return false
	}
	delete(v.router.volumes, v.id)
	return true
}

// reconcile stores the decider's changes, and makes at most one call. It returns when to run again.
func (v *volume) reconcile(ctx context.Context) (time.Time, error) {
	s := v.State.View()
	plan := clustervol.Decide(v.view(s), time.Now())
	if len(plan.Changes) > 0 {
		var err error
		s, err = v.State.Update(ctx, func(tx *store.Tx) error {
			plan = clustervol.Decide(v.view(tx.Snapshot()), time.Now())
			return tx.Apply(plan.Changes)
		})
		if err != nil {
			return time.Time{}, err
		}
	}
	stored := clustervol.Get(s, v.id)
	calls := clustervol.Calls(stored)
	maps.DeleteFunc(v.retries, func(c clustervol.Call, _ *retry) bool { return !slices.Contains(calls, c) })
	for _, call := range calls {
		node := clustervol.Controller(s.Nodes(), stored)
		if r := v.retries[call]; r != nil && r.node == node.GetId() && time.Now().Before(r.at) {
			plan.Wake = model.Earlier(plan.Wake, r.at)
			continue
		}
		v.signal() // for the other calls, and the retry
		return plan.Wake, v.perform(ctx, call, node)
	}
	return plan.Wake, nil
}

func (v *volume) view(s *store.Snapshot) clustervol.View {
	v.router.mu.Lock()
	ids := slices.Sorted(maps.Keys(v.tasks))
	v.router.mu.Unlock()
	view := clustervol.View{Volume: clustervol.Get(s, v.id), Node: s.Node, Removed: func(nodeID string) time.Time {
		if v.removed[nodeID].IsZero() {
			v.removed[nodeID] = time.Now()
		}
		return v.removed[nodeID]
	}}
	view.HasController = view.Volume.GetVolumeInfo() == nil && clustervol.Controller(s.Nodes(), view.Volume) != nil
	for _, id := range ids {
		if t := s.Task(id); t != nil {
			view.Tasks = append(view.Tasks, t)
		}
	}
	return view
}

// perform makes a call to the controller on a node, which may be nil, and stores the result.
func (v *volume) perform(ctx context.Context, call clustervol.Call, node *api.Node) error {
	s, err := v.State.Read(ctx) // a deposed leader must not act on its outdated records
	if err != nil {
		return err
	}
	stored := clustervol.Get(s, v.id)
	if !slices.Contains(clustervol.Calls(stored), call) || node != nil && !clustervol.Recorded(stored, call) {
		return nil
	}
	result, err := v.call(ctx, s, stored, call, node)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	log := v.Log.With(slog.String("volume_id", v.id), slog.String("action", string(call.Action)), slog.String("node_id", call.NodeID))
	if err != nil {
		r := &retry{failures: 1, node: node.GetId()}
		if before := v.retries[call]; before != nil {
			r.failures += before.failures
		}
		r.at = time.Now().Add(backoff.Policy{First: 500 * time.Millisecond, Max: 30 * time.Second}.Delay(r.failures))
		v.retries[call] = r
		result = clustervol.Result{Failure: fmt.Sprintf("cannot %s it: %v", call.Action, err), Refused: csidriver.Refused(err)}
		log.Warn("call to CSI driver failed", slog.Any("error", err))
	} else {
		log.Info("cluster volume changed")
	}
	_, err = v.State.Update(ctx, func(tx *store.Tx) error {
		return tx.Apply(clustervol.Record(clustervol.Get(tx.Snapshot(), v.id), call, result))
	})
	return err
}

func (v *volume) call(
	ctx context.Context, s *store.Snapshot, stored *api.Volume, call clustervol.Call, node *api.Node,
) (clustervol.Result, error) {
	name := clustervol.Driver(stored)
	if node == nil {
		return clustervol.Result{}, fmt.Errorf("no node runs the controller of the CSI driver %s: start its service or enable its plugin", name)
	}
	if call.Action == clustervol.Create {
		stored = clustervol.Placed(stored, s.Nodes(), node)
	}
	secrets := map[string]string{}
	for _, ref := range stored.GetSpec().GetSecrets() {
		secret := s.Secret(s.IDByName(model.Secrets, ref.GetSecret()))
		if secret == nil {
			return clustervol.Result{}, errors.New("its secret " + ref.GetSecret() + " does not exist: create it")
		}
		secrets[ref.GetKey()] = string(secret.GetSpec().GetData())
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	driver, err := csidriver.Open(func(context.Context) (net.Conn, error) { //nolint:contextcheck // the tunnel must outlive the dial
		conn, err := v.Tunnel(ctx, node.GetId(), csidriver.TunnelHandler)
		if err != nil {
			return nil, err
		}
		_, err = io.WriteString(conn, name+"\n")
		return conn, err // ctx closes it
	})
	if err != nil {
		return clustervol.Result{}, err
	}
	defer driver.Close()
	return driver.Do(ctx, stored, call, secrets)
}
