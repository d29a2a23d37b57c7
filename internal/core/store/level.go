package store

import (
	"errors"
	"fmt"
	"io"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
)

func levelSetting() Setting[*skepv1.SwarmLevel] {
	return Setting[*skepv1.SwarmLevel]{
		Kind:        model.LevelKind,
		Description: "the version of the swarm's state",
	}
}

// Level returns the swarm's feature level. Managers of a lower one take no part in it.
func (s *Snapshot) Level() feature.Level {
	r, _ := s.OnlyOf(model.LevelKind)
	level, err := levelIn(r)
	if err != nil {
		return feature.LevelBase // undecodable
	}
	return max(feature.Level(level.GetLevel()), feature.LevelBase)
}

// CheckManager returns an error if a node cannot be a manager because it does not support the swarm's level.
func (s *Snapshot) CheckManager(name string, knows feature.Level) error {
	r, _ := s.OnlyOf(model.LevelKind)
	err := checkLevel(r, knows)
	if old, ok := errors.AsType[*feature.TooOldError](err); ok {
		return model.Errorf(model.Precondition,
			"node %s cannot be a manager: its version of Skep is too old for this swarm (%s). Install %s on it first",
			name, old.Why(), old.Install())
	}
	return err
}

func levelIn(r *api.Resource) (*skepv1.SwarmLevel, error) {
	level := new(skepv1.SwarmLevel)
	if r == nil {
		return level, nil
	}
	return level, r.GetPayload().UnmarshalTo(level)
}

// RaiseLevel raises the swarm's level. It never lowers it. IDs are taken from random.
func (tx *Tx) RaiseLevel(random io.Reader, to feature.Level, since string) error {
	if tx.Snapshot().Level() >= to {
		return nil
	}
	return levelSetting().Put(tx, random, &skepv1.SwarmLevel{Level: uint32(to), Since: since, Migrations: tx.Snapshot().Migrations()})
}

// Migrations returns the number of migrations that the state has been through.
func (s *Snapshot) Migrations() uint32 { return levelSetting().Get(s).GetMigrations() }

// SetMigrations stores that number beside the level, which must have been raised. IDs are taken from random.
func (tx *Tx) SetMigrations(random io.Reader, done uint32) error {
	level := levelSetting().Get(tx.Snapshot())
	if level == nil {
		return model.Errorf(model.Internal, "count migrations: the swarm has no feature level")
	}
	level.Migrations = done
	return levelSetting().Put(tx, random, level)
}

// CheckEntry returns a feature.TooOldError if a manager that supports level known cannot apply a raft log entry the way
// newer managers do. Unknown fields in records are not an error, because they are preserved.
func CheckEntry(entry *api.InternalRaftRequest, known feature.Level) error {
	if hasUnknown(entry) {
		return unread(known, "a raft log entry has unknown fields")
	}
	for _, a := range entry.GetAction() {
		if hasUnknown(a) || a.GetAction() > api.StoreActionKind_STORE_ACTION_REMOVE {
			return unread(known, "a raft log entry has an unknown action")
		}
		if a.GetAction() == api.StoreActionKind_STORE_ACTION_REMOVE {
			continue
		}
		if err := checkLevel(a.GetResource(), known); err != nil {
			return err
		}
	}
	return nil
}

// CheckState is like CheckEntry, but for a complete state from a raft snapshot or a backup.
func CheckState(state *api.Snapshot, known feature.Level) error {
	for _, r := range state.GetStore().GetResources() { // first, because this error names the required version
		if err := checkLevel(r, known); err != nil {
			return err
		}
	}
	switch {
	case state.GetVersion() != api.Snapshot_V0:
		return unread(known, fmt.Sprintf("a snapshot has the unknown format %d", state.GetVersion()))
	case hasUnknown(state), state.GetStore() != nil && hasUnknown(state.GetStore()),
		state.GetMembership() != nil && hasUnknown(state.GetMembership()):
		return unread(known, "a snapshot has unknown fields")
	default:
		return nil
	}
}

func checkLevel(r *api.Resource, known feature.Level) error {
	if r.GetKind() != model.LevelKind {
		return nil
	}
	level, err := levelIn(r)
	if err != nil {
		return unread(known, "the swarm's feature level has an unknown format")
	}
	if feature.Level(level.GetLevel()) > known {
		return &feature.TooOldError{Swarm: feature.Level(level.GetLevel()), Knows: known, Since: level.GetSince()}
	}
	return nil
}

func hasUnknown(m proto.Message) bool { return len(m.ProtoReflect().GetUnknown()) > 0 }

func unread(known feature.Level, what string) error {
	return &feature.TooOldError{Knows: known, Unread: what}
}
