// Package volumemover is the leader's side of moves, restores, reverts and standby copies of volumes. It serves
// skep.v1.Transfers, starts the moves of drains, and carries out what core/storage/transfers and core/storage/standby
// decide by calling the nodes.
//
// The records in the swarm's state are all that outlasts a term. The goroutine of Run owns the jobs of a term; each job
// is a goroutine that does one action of one transfer. Standby copies have jobs of their own. A swarm without transfers,
// drains and standbys has no timer.
package volumemover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/transfers"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/keyed"
	"github.com/skep-dev/skep/internal/platform/volumecall"
)

const (
	// While a transfer or a drain is in progress, the state is looked at every busyInterval, and otherwise every
	// idleInterval for as long as there are records.
	busyInterval = 500 * time.Millisecond
	idleInterval = 10 * time.Minute
	// retryDelay follows an action that could not reach a node, and cleanupDelay one that failed to clean up.
	retryDelay   = time.Second
	cleanupDelay = 30 * time.Second
	// callTimeout bounds the calls that neither copy nor delete data.
	callTimeout = time.Minute
	// maxCopies is how many moves copy data at once while their tasks run. Each team can always have one.
	maxCopies = 2
)

// Config is what a Mover needs. All fields are required.
type Config struct {
	State  replica.State
	Dial   volumecall.Dialer
	Random io.Reader
	// Clock is this manager's wall clock.
	Clock func() time.Time
	// Repository returns the repository of a backup.
	Repository func(*store.Snapshot, *skepv1.BackupLocator) (*skepv1.BackupRepository, error)
	Log        *slog.Logger
}

// Mover implements skepv1.TransfersServer, and runs the transfers while this manager leads.
type Mover struct {
	skepv1.UnimplementedTransfersServer

	cfg    Config
	users  txn.State
	copies *keyed.Fair // by tenant

	mu       sync.Mutex
	progress map[string]progress // by transfer ID
}

// progress is what this leader knows about a transfer beyond its record.
type progress struct {
	text   string
	copied uint64
	// stalled is when the transfer last began not to reach its nodes; zero while it does.
	stalled time.Time
	// lastError is why the last attempt since then has failed.
	lastError string
	// relayed is set once the direct connection between its nodes has failed.
	relayed bool
}

// New returns a Mover.
func New(cfg Config) *Mover {
	return &Mover{cfg: cfg, users: txn.New(cfg.State), copies: keyed.NewFair(maxCopies), progress: map[string]progress{}}
}

// note changes the progress of a transfer, and returns it.
func (m *Mover) note(id string, change func(*progress)) progress {
	m.mu.Lock()
	defer m.mu.Unlock()
	p := m.progress[id]
	change(&p)
	m.progress[id] = p
	return p
}

func (m *Mover) forgetProgress(id string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.progress, id)
}

// job is an action in progress.
type job struct {
	action transfers.Action
	cancel context.CancelFunc
}

// term is the state of one term of leadership.
type term struct {
	*Mover

	began  time.Time
	jobs   map[string]job // by transfer ID, and one that starts the move of a drain
	ended  chan string
	group  sync.WaitGroup
	drains map[string]*attempts // by slot
}

// Run does the leader's work until ctx ends.
func (m *Mover) Run(ctx context.Context) error {
	t := &term{Mover: m, began: time.Now(), jobs: map[string]job{}, ended: make(chan string), drains: map[string]*attempts{}}
	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		cancel()
		t.group.Wait()
		m.mu.Lock()
		defer m.mu.Unlock()
		clear(m.progress)
	}()
	t.group.Go(func() { m.measureCandidates(ctx) })
	t.group.Go(func() { m.keepStandbys(ctx) })
	for cursor := m.cfg.State.Follow(); ; {
		var alarm <-chan time.Time
		if wait := t.pass(ctx, cursor.Snapshot()); wait > 0 {
			alarm = time.After(wait)
		}
		for due := false; !due; {
			select {
			case <-ctx.Done():
				return nil
			case <-alarm:
				due = true
			case key := <-t.ended:
				delete(t.jobs, key)
				due = true
			case <-cursor.Changed():
			}
			events, reset := cursor.Drain()
			due = due || reset || slices.ContainsFunc(events, concerns)
		}
	}
}

// concerns reports whether an event may start or unblock a transfer.
func concerns(e model.Event) bool {
	switch o := e.New.(type) {
	case *api.Service:
		return volumespec.MovesData(o.GetSpec().GetAnnotations(), o.GetSpec().GetTask())
	case *api.Node:
		old, _ := e.Old.(*api.Node)
		sameStatus := old.GetStatus().GetState() == o.GetStatus().GetState() && old.GetStatus().GetAddr() == o.GetStatus().GetAddr()
		sameProperties := proto.Equal(old.GetSpec(), o.GetSpec()) && proto.Equal(old.GetDescription(), o.GetDescription())
		return !sameStatus || !sameProperties || old.GetRole() != o.GetRole()
	case *api.Resource:
		return o.GetKind() == model.TransferKind || o.GetKind() == model.LevelKind || volumes.Concerns(e)
	default:
		return e.Table == model.Nodes
	}
}

// pass starts and cancels jobs. It returns when to look again, or zero.
func (t *term) pass(ctx context.Context, s *store.Snapshot) (wait time.Duration) {
	for _, transfer := range transfers.List(s) {
		wait = cmp.Or(wait, idleInterval)
		if !transfers.Ended(transfer) || transfers.Starting(transfer) {
			wait = busyInterval
		}
		action, why := t.decide(s, transfer)
		switch running, found := t.jobs[transfer.GetId()]; {
		case found && running.action != action && running.action == transfers.Proceed:
			running.cancel()
		case !found && action != transfers.Wait:
			t.start(ctx, transfer.GetId(), action, func(ctx context.Context) { t.act(ctx, transfer, action, why) })
		}
	}
	if t.drain(ctx, s) {
		wait = busyInterval
	}
	return wait
}

func (t *term) decide(s *store.Snapshot, transfer *skepv1.VolumeTransfer) (transfers.Action, string) {
	times := transfers.Times{Clock: t.cfg.Clock(), Leading: time.Since(t.began)}
	if !transfers.Proceeding(transfer) {
		t.forgetProgress(transfer.GetId())
		return transfers.Decide(s, transfer, times)
	}
	p := t.note(transfer.GetId(), func(p *progress) {
		switch {
		case transfers.SourceAway(s, transfer):
			p.stalled = time.Time{}
		case p.stalled.IsZero() && s.Node(transfer.GetToNodeId()).GetStatus().GetState() != api.NodeStatus_READY:
			p.stalled = time.Now()
		}
	})
	if !p.stalled.IsZero() {
		times.Stalled, times.LastError = time.Since(p.stalled), p.lastError
	}
	action, why := transfers.Decide(s, transfer, times)
	if action == transfers.Wait {
		t.note(transfer.GetId(), func(p *progress) { p.text = why })
	}
	return action, why
}

func (t *term) start(term context.Context, key string, action transfers.Action, f func(context.Context)) {
	ctx, cancel := context.WithCancel(term)
	t.jobs[key] = job{action, cancel}
	t.group.Go(func() {
		f(ctx)
		cancel()
		select {
		case t.ended <- key:
		case <-term.Done():
		}
	})
}

// call sends a call to a node, whose name begins the error.
func (m *Mover) call(ctx context.Context, nodeID string, call *skepv1.VolumeCall) (*skepv1.VolumeReply, error) {
	if a := call.GetAction(); !slices.Contains([]skepv1.VolumeCall_Action{
		skepv1.VolumeCall_PULL, skepv1.VolumeCall_RESTORE, skepv1.VolumeCall_UNDO, skepv1.VolumeCall_PURGE, skepv1.VolumeCall_REMOVE,
		skepv1.VolumeCall_TRIM_STANDBY, skepv1.VolumeCall_VERIFY_BACKUP, skepv1.VolumeCall_EMPTY, skepv1.VolumeCall_RESTORE_DIRECTORIES,
		skepv1.VolumeCall_FINISH_DIRECTORIES,
	}, a) {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, callTimeout)
		defer cancel()
	}
	reply, err := m.cfg.Dial.Call(ctx, nodeID, call)
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		err = model.Errorf(model.Unavailable, "it has not answered in time")
	}
	if err != nil {
		return nil, fmt.Errorf("node %s: %w", cmp.Or(model.NodeName(m.cfg.State.View().Node(nodeID)), nodeID), err)
	}
	return reply, nil
}

// update runs one transaction of the leader.
func (m *Mover) update(ctx context.Context, f func(*store.Tx) error) error {
	_, err := m.cfg.State.Update(ctx, f)
	return err
}
