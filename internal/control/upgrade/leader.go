// Package upgrade takes a swarm from the previous release to this one. While an older manager can lead, it does. A new
// manager that is elected meanwhile hands over, and migrates the state (core/migrate) only once the new managers are on
// their own. The package also describes a swarm in between. A Leader belongs to the goroutine that runs a manager's terms.
package upgrade

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/migrate"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// returnsWithin is how soon the leadership must come back from a voter for that voter to count as unreachable.
const returnsWithin = 10 * time.Second

// Raft is what a Leader needs of its raft member. *replica.Replica implements it.
type Raft interface {
	View() *store.Snapshot
	PollVoters(ctx context.Context) ([]replica.Voter, error)
	TransferLeadershipTo(ctx context.Context, raftID uint64) error
	RemoveMember(ctx context.Context, raftID uint64) error
	StepDown(ctx context.Context) error
	Migrate(ctx context.Context, fn func(*store.Tx) error) (*store.Snapshot, error)
}

// Leader begins the terms of a manager. All exported fields are required.
type Leader struct {
	Raft Raft
	// BackUp saves the state before its first migration. It reports its own failures.
	BackUp func(ctx context.Context)
	Log    *slog.Logger

	// handedOver holds when each voter, by raft ID, was last offered the leadership.
	handedOver map[uint64]time.Time
}

// Prepare runs before anything else in a term. It reports whether this manager may lead, which it may once the state has
// all migrations. Otherwise it has given up the leadership.
func (l *Leader) Prepare(ctx context.Context) (mayLead bool, _ error) {
	if !migrate.Pending(l.Raft.View()) {
		return true, nil
	}
	hasBegun := l.Raft.View().Level() >= feature.LevelNewest // so older managers have stopped
	if !hasBegun {
		if mayBegin, err := l.leaveToOlder(ctx); !mayBegin {
			return false, err
		}
		l.BackUp(ctx)
	}
	if err := l.migrate(ctx); err != nil {
		return false, fmt.Errorf("upgrade the swarm's state: %w", err)
	}
	l.Log.LogAttrs(ctx, slog.LevelInfo, "upgraded the swarm's state", slog.Int("level", int(feature.LevelNewest)))
	return true, nil
}

// migrate writes the migrations that the state lacks.
func (l *Leader) migrate(ctx context.Context) error {
	limit := replica.EntryObjects
	for migrate.Pending(l.Raft.View()) {
		_, err := l.Raft.Migrate(ctx, func(tx *store.Tx) error { return migrate.Next(tx, rand.Reader, limit) })
		switch isTooLarge := err != nil && model.KindOf(err) == model.Exhausted; {
		case isTooLarge && limit > 1:
			limit /= 2
		case err != nil:
			return err
		}
	}
	return nil
}

// leaveToOlder gives up the leadership unless the migrations may begin: no older voter takes over, and the new ones form a
// quorum.
func (l *Leader) leaveToOlder(ctx context.Context) (mayBegin bool, _ error) {
	voters, err := l.Raft.PollVoters(ctx)
	if err != nil {
		return false, err
	}
	var upgraded int
	var staying, demoted []replica.Voter
	for _, v := range voters {
		switch {
		case v.Level >= feature.LevelNewest:
			upgraded++
		case l.isDemoted(v):
			demoted = append(demoted, v)
		case v.Level != 0 && !model.Foreign(l.Raft.View().Node(v.NodeID).GetDescription()): // a Docker swarm is being taken over
			staying = append(staying, v)
		}
	}
	if l.handOver(ctx, staying) || ctx.Err() != nil {
		return false, ctx.Err()
	}
	// An older leader that is being demoted leaves its removal to its successor.
	remaining := len(voters)
	for _, v := range demoted {
		if err := l.Raft.RemoveMember(ctx, v.RaftID); err != nil {
			l.Log.LogAttrs(ctx, slog.LevelWarn, "manager cannot leave raft yet", slog.String("node_id", v.NodeID), slog.Any("error", err))
		} else {
			remaining--
		}
	}
	if upgraded > remaining/2 {
		return true, nil
	}
	l.Log.LogAttrs(ctx, slog.LevelWarn, "stepping down: no older manager takes over, and the upgraded ones are no quorum: "+
		"start or upgrade the other managers, or run skep nodes recover-quorum",
		slog.Int("upgraded", upgraded), slog.Int("voters", remaining))
	return false, l.Raft.StepDown(ctx)
}

func (l *Leader) isDemoted(v replica.Voter) bool {
	n := l.Raft.View().Node(v.NodeID)
	return n != nil && n.GetSpec().GetDesiredRole() != api.NodeRole_MANAGER
}

// handOver offers the leadership to each of some voters that has not just had it. It reports whether one has taken it.
func (l *Leader) handOver(ctx context.Context, voters []replica.Voter) bool {
	if l.handedOver == nil {
		l.handedOver = map[uint64]time.Time{}
	}
	elected := time.Now()
	for _, v := range voters {
		if elected.Sub(l.handedOver[v.RaftID]) < returnsWithin {
			continue
		}
		l.handedOver[v.RaftID] = time.Now()
		l.Log.LogAttrs(ctx, slog.LevelInfo, "handing the leadership to a manager that is not upgraded yet", slog.String("node_id", v.NodeID))
		err := l.Raft.TransferLeadershipTo(ctx, v.RaftID)
		if err == nil || ctx.Err() != nil { // the term ends as soon as the other is a candidate
			return true
		}
		l.Log.LogAttrs(ctx, slog.LevelWarn, "cannot hand over leadership", slog.String("node_id", v.NodeID), slog.Any("error", err))
	}
	return false
}
