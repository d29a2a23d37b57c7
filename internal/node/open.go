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

	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/node/address"
	"github.com/skep-dev/skep/internal/node/recovery"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/keystore"
)

// openWait is how long startup waits for the node to become active in its swarm, so that the first API request usually
// sees the final state.
const openWait = time.Second

// refusedAgainAfter is the minimum retry delay after the swarm rejected this node, which only an
// administrator or a corrected clock can resolve.
const refusedAgainAfter = time.Minute

// errInactive reports that this node is not in a swarm.
var errInactive = errors.New("this node is in no swarm")

// openMembership resumes this node's swarm membership, if any. Failures are reported by Status
// and are not fatal, because standalone containers do not need the swarm.
func openMembership(ctx context.Context, cfg *Config) *membership {
	dir := filepath.Join(cfg.DataRoot, "swarm")
	cfg.backups = recovery.NewAutoBackups(cfg.Backups, cfg.DataRoot, cfg.Hostname, cfg.Version, cfg.Log)
	s := &membership{
		cfg: cfg, dir: dir, keys: keystore.New(filepath.Join(dir, "certificates")), ctx: context.WithoutCancel(ctx),
		changing: make(chan struct{}, 1), state: swarm.LocalNodeStateInactive,
		backups: cfg.backups,
	}
	m, err := s.load(ctx, nil)
	if errors.Is(err, errInactive) {
		s.backups.RecordVersion()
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

// load returns the member described by this node's files, after repairing those that it can.
// kek opens a locked manager's key file. It returns errInactive if the node is not in a swarm,
// and pki.ErrLocked if another kek is needed, which Unlock supplies.
func (s *membership) load(ctx context.Context, kek []byte) (*member, error) {
	if err := errors.Join(os.RemoveAll(s.left()), s.keys.Prepare()); err != nil {
		return nil, err
	}
	saved, ok, broken := address.Load(s.dir)
	id, err := s.keys.Load(kek)
	switch {
	case errors.Is(err, keystore.ErrNone) && (!ok && broken == nil || saved.JoinInProgress):
		return nil, errInactive // a join interrupted by a restart
	case errors.Is(err, keystore.ErrNone):
		return nil, s.lostKey(err)
	case !ok && broken == nil && !s.tookPart():
		return nil, errInactive // interrupted while writing the initial files
	case errors.Is(err, pki.ErrLocked):
		s.mu.Lock()
		s.state, s.pending, s.fault = swarm.LocalNodeStateLocked, saved, lockedText
		s.mu.Unlock()
		return nil, err
	case err != nil:
		id, err = s.repairIdentity(ctx, kek, saved, err)
		if err != nil {
			return nil, err
		}
	}
	if !ok {
		saved, err = s.repairState(ctx, kek, broken)
		if err != nil {
			return nil, err
		}
	}
	saved, err = s.currentAddresses(ctx, saved)
	if err != nil {
		return nil, err
	}
	s.backups.BeforeUpgrade(filepath.Join(s.dir, "raft"), s.keys, kek)
	return newMember(s.cfg, s.dir, saved, s.keys, id)
}

// left returns the path that the swarm directory is moved to for deletion after leaving.
func (s *membership) left() string { return s.dir + ".left" }

// tookPart reports whether this node has ever run as a swarm member.
func (s *membership) tookPart() bool {
	for _, name := range []string{managedFile, filepath.Join("worker", "tasks.db")} {
		if _, err := os.Stat(filepath.Join(s.dir, name)); !errors.Is(err, fs.ErrNotExist) {
			return true
		}
	}
	return false
}

// lostKey wraps err with recovery instructions for a lost private key.
func (s *membership) lostKey(err error) error {
	return model.Wrap(model.Internal, err, "this node's private key, of which there is no copy, is missing or damaged: "+
		"put the file back, or run `skep nodes leave --force` and join again (without another manager: `skep backup restore`)")
}

// start runs a member until it is stopped.
func (s *membership) start(m *member) { s.startOr(m, nil) }

// startOr is like start, but if fault prevented creating the member, it retries the creation
// until it is stopped.
func (s *membership) startOr(m *member, fault error) {
	ctx, cancel := context.WithCancel(s.ctx)
	done := make(chan struct{})
	s.mu.Lock()
	s.member, s.cancel, s.done, s.state, s.fault, s.pending = m, cancel, done, swarm.LocalNodeStateActive, "", address.Saved{}
	s.mu.Unlock()
	if fault != nil {
		s.setFault(fault)
	}
	go func() {
		defer close(done)
		defer cancel()
		s.keep(ctx, m, fault)
	}()
}

// keep runs a member until ctx ends. If the member exits early, or fault prevented its creation,
// it is recreated from disk.
func (s *membership) keep(ctx context.Context, m *member, fault error) {
	t := backoff.NewRetries(s.cfg.Log, "swarm")
	for {
		if fault == nil {
			fault = s.runMember(ctx, m, t)
		}
		if ctx.Err() != nil {
			return
		}
		var pause time.Duration
		if !errors.Is(fault, errMoved) {
			s.setFault(fault)
			pause = t.Failed(fault)
		}
		if model.KindOf(fault) == model.Denied {
			pause = max(pause, refusedAgainAfter)
		}
		if backoff.Sleep(ctx, pause) != nil {
			return
		}
		var next *member
		next, fault = s.load(ctx, s.keys.KEK())
		if errors.Is(fault, errInactive) || errors.Is(fault, pki.ErrLocked) {
			return // reported by the membership state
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

// runMember runs a member until it exits, and marks it healthy once it has run for a while.
func (s *membership) runMember(ctx context.Context, m *member, t *backoff.Retries) error {
	ended := make(chan error, 1)
	go func() { ended <- m.run(ctx) }()
	runs := time.NewTimer(steady)
	defer runs.Stop()
	select {
	case err := <-ended:
		return err
	case <-runs.C:
		t.Recovered()
		s.mu.Lock()
		s.state, s.fault = swarm.LocalNodeStateActive, ""
		s.mu.Unlock()
		return <-ended
	}
}

// leaveForNow notifies the managers that this daemon is stopping, so that they do not mark the node
// down while it restarts.
func (s *membership) leaveForNow(ctx context.Context, containersStop bool) {
	m := s.current()
	if m == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	if err := m.agent.Leave(ctx, containersStop); err != nil {
		s.cfg.Log.Warn("cannot notify the managers that this daemon is stopping", slog.Any("error", err))
	}
}

// leaveTimeout bounds the shutdown notification to the managers.
const leaveTimeout = 2 * time.Second

// setFault puts the membership in the error state, with fault as the reason.
func (s *membership) setFault(fault error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.state, s.fault = swarm.LocalNodeStateError, fault.Error()
}

// clear stops the member and deletes the swarm state.
func (s *membership) clear() error {
	s.stop()
	// Rename atomically: a partly deleted directory would look like corruption.
	err := os.Rename(s.dir, s.left())
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	if err != nil { // for example, the directory is a mount point
		s.cfg.Log.Debug("cannot move the swarm's directory", slog.Any("error", err))
		err = os.RemoveAll(s.dir)
	}
	err = errors.Join(err, s.keys.Clear(), os.RemoveAll(s.left()))
	s.mu.Lock()
	s.member, s.cancel, s.state, s.fault, s.pending = nil, nil, swarm.LocalNodeStateInactive, "", address.Saved{}
	s.mu.Unlock()
	if err != nil {
		return fmt.Errorf("delete swarm state: %w", err)
	}
	return s.keys.Prepare()
}
