package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/core/model"
	"github.com/skep-dev/skep/core/pki"
	"github.com/skep-dev/skep/platform/backoff"
	"github.com/skep-dev/skep/platform/keystore"
)

// openWait is how long the daemon's start waits for the node to take part in its swarm: the
// state that the first request sees should be final, where that does not take long.
const openWait = time.Second

// refusedAgainAfter is the least pause after the swarm refused this node, which only a person or
// a clock that is set right can end.
const refusedAgainAfter = time.Minute

// errInactive says that this node is in no swarm.
var errInactive = errors.New("this node is in no swarm")

// openMembership goes on with the swarm that this node is in, if any. What keeps it from that
// is told by Status: the node's own containers need no swarm.
func openMembership(ctx context.Context, cfg *Config) *membership {
	dir := filepath.Join(cfg.DataRoot, "swarm")
	s := &membership{
		cfg: cfg, dir: dir, keys: keystore.New(filepath.Join(dir, "certificates")), ctx: context.WithoutCancel(ctx),
		changing: make(chan struct{}, 1), state: swarm.LocalNodeStateInactive,
	}
	m, err := s.load(ctx, nil)
	if errors.Is(err, errInactive) {
		s.noteVersion()
	}
	if errors.Is(err, errInactive) || errors.Is(err, pki.ErrLocked) {
		return s
	}
	s.startOr(m, err)
	if m != nil {
		wait, cancel := context.WithTimeout(ctx, openWait)
		defer cancel()
		_ = s.active(wait, m)
	}
	return s
}

// load returns a member of the swarm that the files of this node tell of, after it mended
// those that can be. kek opens a locked manager's key file. It fails with errInactive without
// a swarm, and with pki.ErrLocked where another kek is needed, which Unlock brings.
func (s *membership) load(ctx context.Context, kek []byte) (*member, error) {
	if err := errors.Join(os.RemoveAll(s.left()), s.keys.Prepare()); err != nil {
		return nil, err
	}
	saved, ok, broken := loadState(s.dir)
	id, err := s.keys.Load(kek)
	switch {
	case errors.Is(err, keystore.ErrNone) && (!ok && broken == nil || saved.JoinInProgress):
		return nil, errInactive // a join that a restart forgot
	case errors.Is(err, keystore.ErrNone):
		return nil, s.lostKey(err)
	case !ok && broken == nil && !s.tookPart():
		return nil, errInactive // what a swarm begins with was being written
	case errors.Is(err, pki.ErrLocked):
		s.mu.Lock()
		s.state, s.pending, s.fault = swarm.LocalNodeStateLocked, saved, lockedText
		s.mu.Unlock()
		return nil, err
	case err != nil:
		if id, err = s.mendIdentity(ctx, kek, saved, err); err != nil {
			return nil, err
		}
	}
	if !ok {
		if saved, err = s.mendState(ctx, kek, broken); err != nil {
			return nil, err
		}
	}
	if saved, err = s.currentAddresses(ctx, saved); err != nil {
		return nil, err
	}
	s.beforeUpgrade(kek)
	return newMember(s.cfg, s.dir, saved, s.keys, id)
}

// left is where the directory of a swarm goes that this node left, to be deleted.
func (s *membership) left() string { return s.dir + ".left" }

// tookPart reports whether this node has run as a part of a swarm.
func (s *membership) tookPart() bool {
	for _, name := range []string{managedFile, filepath.Join("worker", "tasks.db")} {
		if _, err := os.Stat(filepath.Join(s.dir, name)); !errors.Is(err, fs.ErrNotExist) {
			return true
		}
	}
	return false
}

// lostKey says what to do without the private key of this node.
func (s *membership) lostKey(err error) error {
	return model.Wrap(model.Internal, err, "this node's private key, of which there is no copy, is missing or damaged: "+
		"put the file back, or run `docker swarm leave --force` and join again (without another manager: `skep backup restore`)")
}

// start runs a member until it is stopped.
func (s *membership) start(m *member) { s.startOr(m, nil) }

// startOr is start, or where fault kept the member from being made, tries to make it until it
// is stopped.
func (s *membership) startOr(m *member, fault error) {
	ctx, cancel := context.WithCancel(s.ctx)
	done := make(chan struct{})
	s.mu.Lock()
	s.member, s.cancel, s.done, s.state, s.fault, s.pending = m, cancel, done, swarm.LocalNodeStateActive, "", savedState{}
	s.mu.Unlock()
	if fault != nil {
		s.tell(fault)
	}
	go func() {
		defer close(done)
		defer cancel()
		s.keep(ctx, m, fault)
	}()
}

// keep runs a member until ctx ends. Where it ends before, or fault kept it from being made,
// it is made anew from what is on the disk.
func (s *membership) keep(ctx context.Context, m *member, fault error) {
	t := newTrial(s.cfg.Log, "swarm")
	for {
		if fault == nil {
			fault = s.runMember(ctx, m, t)
		}
		if ctx.Err() != nil {
			return
		}
		var pause time.Duration
		if !errors.Is(fault, errMoved) {
			s.tell(fault)
			pause = t.failed(fault)
		}
		if model.KindOf(fault) == model.Denied {
			pause = max(pause, refusedAgainAfter)
		}
		if backoff.Sleep(ctx, pause) != nil {
			return
		}
		var next *member
		if next, fault = s.load(ctx, s.keys.KEK()); errors.Is(fault, errInactive) || errors.Is(fault, pki.ErrLocked) {
			return // the state says so
		}
		if fault == nil {
			if m != nil {
				next.founding, next.forceNew = m.founding, m.forceNew
			}
			m = next
			s.mu.Lock()
			s.member = m
			s.mu.Unlock()
		}
	}
}

// runMember runs a member until it ends, and says that all is well once it has run a while.
func (s *membership) runMember(ctx context.Context, m *member, t *trial) error {
	ended := make(chan error, 1)
	go func() { ended <- m.run(ctx) }()
	runs := time.NewTimer(steady)
	defer runs.Stop()
	select {
	case err := <-ended:
		return err
	case <-runs.C:
		t.works()
		s.mu.Lock()
		s.state, s.fault = swarm.LocalNodeStateActive, ""
		s.mu.Unlock()
		return <-ended
	}
}

// leaveForNow tells the managers that this node's daemon stops, so that they do not take it for
// lost while it restarts.
func (s *membership) leaveForNow(ctx context.Context, containersStop bool) {
	m := s.current()
	if m == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	if err := m.agent.Leave(ctx, containersStop); err != nil {
		s.cfg.Log.Warn("cannot tell the managers that this daemon stops", slog.Any("error", err))
	}
}

// leaveTimeout bounds what the managers may take to hear that this daemon stops.
const leaveTimeout = 2 * time.Second

// tell makes it known why this node takes no part in its swarm.
func (s *membership) tell(fault error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.state, s.fault = swarm.LocalNodeStateError, fault.Error()
}

// clear forgets the swarm.
func (s *membership) clear() error {
	s.stop()
	// In one step: half of what a swarm left would look like damage.
	err := os.Rename(s.dir, s.left())
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	if err != nil { // as where the directory is a mount
		s.cfg.Log.Debug("cannot move the swarm's directory", slog.Any("error", err))
		err = os.RemoveAll(s.dir)
	}
	err = errors.Join(err, s.keys.Clear(), os.RemoveAll(s.left()))
	s.mu.Lock()
	s.member, s.cancel, s.state, s.fault, s.pending = nil, nil, swarm.LocalNodeStateInactive, "", savedState{}
	s.mu.Unlock()
	if err != nil {
		return fmt.Errorf("delete swarm state: %w", err)
	}
	return s.keys.Prepare()
}
