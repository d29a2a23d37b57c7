package releases

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/features/releases"
	"github.com/skep-dev/skep/internal/control/manager"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// The behaviours of images, which are the first part of their names.
const (
	good    = "good"
	missing = "missing" // its tasks are rejected
	sick    = "sick"    // they never become healthy
	crashes = "crashes" // they exit a second after they have become healthy
)

// wrong begins the passwords with which a task never becomes healthy.
const wrong = "wrong"

func behaviour(image string) string {
	kind, _, _ := strings.Cut(image, ":")
	return kind
}

// swarm is a leader over a state in memory, with three simulated nodes. It lives in a synctest bubble.
type swarm struct {
	*testing.T

	state   *replica.Memory
	ops     *ops.Ops
	history *releases.History
	endTerm func()
	// leaders run beside the manager in each term.
	leaders []func(context.Context) error
	// outage is set while no task can become healthy, as when the application's database is down.
	outage atomic.Bool
	// served has the time at which a database has first been ready with a volume, by the name of that.
	served sync.Map
	// livelock is set if the controllers keep writing while no time passes. cancel then stops them.
	livelock atomic.Bool
	ctx      context.Context //nolint:containedctx // it bounds all terms
	cancel   context.CancelFunc
}

// maxWrites bounds the writes at one instant.
const maxWrites = 100

var nodes = []string{"n1", "n2", "n3"}

// startSwarm starts a swarm that runs until the test ends.
func startSwarm(t *testing.T) *swarm {
	t.Helper()
	objects := []model.Object{&api.Secret{Id: "secret", Spec: &api.SecretSpec{Annotations: &api.Annotations{Name: "pw"}, Data: []byte("0")}}}
	for i, id := range nodes {
		objects = append(objects, &api.Node{
			Id: id, Spec: &api.NodeSpec{Annotations: new(api.Annotations)},
			Status: &api.NodeStatus{State: api.NodeStatus_READY, Addr: fmt.Sprint("192.0.2.", i+1)},
			Description: &api.NodeDescription{
				Hostname: id, Engine: &api.EngineDescription{Labels: map[string]string{feature.LevelLabel: fmt.Sprint(feature.LevelNewest)}},
			},
		})
	}
	s := &swarm{T: t, state: fixture.NewState(t, objects...), endTerm: func() {}}
	s.ops = ops.New(ops.Config{State: s.state, Membership: fixture.Members{}, Random: rand.Reader})
	s.history = releases.NewHistory(s.ops)
	s.ctx, s.cancel = context.WithCancel(t.Context())
	var agents sync.WaitGroup
	agents.Go(func() { s.runAgents(s.ctx) })
	t.Cleanup(func() { s.endTerm(); agents.Wait() })
	s.elect()
	return s
}

// elect ends the leader's term and begins another.
func (s *swarm) elect() {
	s.endTerm()
	m := manager.New(manager.Config{State: s.state, NodeID: "n1", Bootstrap: &manager.Bootstrap{ClusterID: "c", RootCA: new(api.RootCA)}})
	ctx, cancel := context.WithCancel(s.ctx)
	done := make(chan error, 1)
	go func() { done <- m.RunTerm(ctx) }()
	var others sync.WaitGroup
	for _, run := range s.leaders {
		others.Go(func() { _ = run(ctx) })
	}
	s.endTerm = func() {
		cancel()
		others.Wait()
		if err := <-done; !errors.Is(err, context.Canceled) {
			s.Errorf("the term ended with %v", err)
		}
	}
	synctest.Wait()
}

func (s *swarm) write(change func(*store.Tx) error) {
	s.Helper()
	if _, err := s.state.Update(s.Context(), change); err != nil {
		s.Fatal(err)
	}
}

func (s *swarm) editNode(id string, edit func(*api.Node)) {
	s.Helper()
	s.write(func(tx *store.Tx) error {
		n := model.Clone(tx.Snapshot().Node(id))
		edit(n)
		return tx.Update(n)
	})
}

// failTasks ends the started tasks of the nodes that are up and match.
func (s *swarm) failTasks(match func(nodeID string) bool, exit lifecycle.Exit) {
	s.Helper()
	s.write(func(tx *store.Tx) error {
		var errs []error
		for t := range tx.Snapshot().Tasks() {
			if state := t.GetStatus().GetState(); match(t.GetNodeId()) && isUp(tx.Snapshot(), t) && model.Started(t) && !model.Terminal(state) {
				state, text := exit.Status()
				t = withState(t, state, "")
				reason.SetError(t.GetStatus(), text, exit.Reason())
				errs = append(errs, tx.Update(t))
			}
		}
		return errors.Join(errs...)
	})
}

func (s *swarm) reboot(id string) {
	s.Helper()
	s.failTasks(func(nodeID string) bool { return nodeID == id }, lifecycle.Exit{Code: 255, Error: lifecycle.NodeRestarted})
}

func isUp(s *store.Snapshot, t *api.Task) bool {
	return s.Node(t.GetNodeId()).GetStatus().GetState() == api.NodeStatus_READY
}

func withState(t *api.Task, state api.TaskState, text string) *api.Task {
	t = model.CopyTask(t)
	t.Status = &api.TaskStatus{State: state, Err: text, Timestamp: timestamppb.Now(), AppliedAt: timestamppb.Now()}
	return t
}

// runAgents advances the tasks of the nodes that are up, until ctx ends.
func (s *swarm) runAgents(ctx context.Context) {
	instant, writes := time.Now(), 0
	for cursor := s.state.Follow(); ctx.Err() == nil; cursor.Drain() {
		writes++
		if !instant.Equal(time.Now()) {
			instant, writes = time.Now(), 0
		} else if writes > maxWrites {
			s.livelock.Store(true)
			s.cancel()
		}
		var wake time.Time
		_, _ = s.state.Update(ctx, func(tx *store.Tx) error { // it fails only when ctx ends
			var errs []error
			for t := range tx.Snapshot().Tasks() {
				state, after := s.nextState(t)
				switch at := model.StatusTime(t).Add(after); {
				case state == 0 || !isUp(tx.Snapshot(), t):
				case at.After(time.Now()):
					wake = model.Earlier(wake, at)
				case state > api.TaskState_SHUTDOWN:
					errs = append(errs, tx.Update(withState(t, state, "task: non-zero exit (1)")))
				default:
					if state == api.TaskState_RUNNING && behaviour(t.GetSpec().GetContainer().GetImage()) == good {
						s.served.LoadOrStore(volumeOf(t.GetSpec()), time.Now())
					}
					errs = append(errs, tx.Update(withState(t, state, "")))
				}
			}
			return errors.Join(errs...)
		})
		var alarm <-chan time.Time
		if !wake.IsZero() {
			alarm = time.After(time.Until(wake))
		}
		select {
		case <-ctx.Done():
		case <-alarm:
		case <-cursor.Changed():
		}
	}
}

// nextState returns the state that a task's node reports next, and how long after the current one; zero for none.
func (s *swarm) nextState(t *api.Task) (api.TaskState, time.Duration) {
	state, kind := t.GetStatus().GetState(), behaviour(t.GetSpec().GetContainer().GetImage())
	if strings.HasPrefix(s.password(t.GetSpec()), wrong) {
		kind = sick
	}
	switch {
	case state < api.TaskState_ASSIGNED || model.Terminal(state):
	case t.GetDesiredState() >= api.TaskState_SHUTDOWN:
		return api.TaskState_SHUTDOWN, 0
	case state < api.TaskState_READY && kind == missing:
		return api.TaskState_REJECTED, time.Second
	case state < api.TaskState_READY:
		return api.TaskState_READY, time.Second
	case state == api.TaskState_READY && t.GetDesiredState() >= api.TaskState_RUNNING:
		return api.TaskState_STARTING, 0
	case state == api.TaskState_STARTING && (kind == sick || s.outage.Load()):
		return api.TaskState_FAILED, 8 * time.Second
	case state == api.TaskState_STARTING:
		return api.TaskState_RUNNING, 2 * time.Second
	case state == api.TaskState_RUNNING && kind == crashes:
		return api.TaskState_FAILED, time.Second
	case state == api.TaskState_RUNNING && t.GetJobIteration() != nil:
		return api.TaskState_COMPLETE, time.Second
	}
	return 0, 0
}

// password returns the value of the secret that a container gets, or "".
func (s *swarm) password(spec *api.TaskSpec) string {
	for _, r := range spec.GetContainer().GetSecrets() {
		return string(s.state.View().Whole().Secret(r.GetSecretId()).GetSpec().GetData())
	}
	return ""
}
