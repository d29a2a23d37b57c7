package statebackup

import (
	"fmt"
	"io"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/backup/recoveries"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// UseTarget makes a state use the location and the credentials from which it was read, because the target may be a copy
// or have new ones. It returns the name of that target, and what it has changed.
func UseTarget(state *api.Snapshot, index uint64, req *skepv1.RecoverRequest, random io.Reader, now time.Time) (string, []string, error) {
	s := store.Decode(state.GetStore(), index)
	var target *skepv1.BackupTarget
	for _, t := range backups.Targets(s) {
		isBetter := target == nil || t.GetLocation() == req.GetLocation() || t.GetAll() && target.GetLocation() != req.GetLocation()
		if t.GetSwarm() && t.GetRecoveryKey() == req.GetRecoveryKey() && isBetter {
			target = t
		}
	}
	if target == nil {
		return "", nil, model.Errorf(model.Precondition, "the state has no target with this key: restore it from a file instead")
	}
	var changes []string
	if target.GetLocation() != req.GetLocation() {
		changes = append(changes, fmt.Sprintf("target %s was at %s; the recovered swarm uses %s in its place, also for its backups",
			target.GetName(), target.GetLocation(), req.GetLocation()))
	}
	tx := store.Begin(s, index, now)
	target.Location = req.GetLocation()
	if req.GetCredentials() == "" {
		target.Secret = ""
	}
	change, err := UseCredentials(tx, random, target, req.GetCredentials())
	if err != nil {
		return "", nil, err
	} else if change != "" {
		changes = append(changes, change)
	}
	state.Store = store.Encode(tx.Commit(index))
	return target.GetName(), changes, nil
}

// UseCredentials stores a target with some credentials, unless they are "". It describes the change, if it had others.
func UseCredentials(tx *store.Tx, random io.Reader, target *skepv1.BackupTarget, credentials string) (change string, _ error) {
	s := tx.Snapshot()
	stored := s.Secret(s.IDByName(model.Secrets, target.GetSecret())).GetSpec().GetData()
	if credentials != "" && !backups.SameCredentials(target.GetLocation(), credentials, string(stored)) {
		id, err := model.NewID(random)
		if err != nil {
			return "", err
		}
		target.Secret = "recovery-" + tx.Now().UTC().Format("20060102-150405")
		spec := &api.SecretSpec{Annotations: &api.Annotations{Name: target.GetSecret()}, Data: []byte(credentials)}
		if err := tx.Create(&api.Secret{Id: id, Spec: spec}); err != nil {
			return "", fmt.Errorf("store the credentials: %w", err)
		}
		change = fmt.Sprintf("target %s had other credentials; the recovered swarm uses the ones that you have given, also for its backups. "+
			"If they expire, replace them with `skep secret rotate %s`", target.GetName(), target.GetSecret())
	}
	return change, backups.PutTarget(tx, random, target)
}

// RecordRecovery adds the record of a recovery to a restored state, so that no task starts before its data is back.
func RecordRecovery(state *api.Snapshot, index uint64, r *skepv1.Recovery, random io.Reader, now time.Time) error {
	tx := store.Begin(store.Decode(state.GetStore(), index), index, now)
	r.StartedAt = timestamppb.New(now)
	if err := recoveries.Put(tx, random, r); err != nil {
		return fmt.Errorf("record the recovery: %w", err)
	}
	state.Store = store.Encode(tx.Commit(index))
	return nil
}

// BeginGeneration makes a restored state a new generation of its swarm. writes are those that its target has shown.
func BeginGeneration(state *api.Snapshot, index uint64, writes []*skepv1.BackupWriter, random io.Reader, now time.Time) error {
	tx := store.Begin(store.Decode(state.GetStore(), index), index, now)
	if _, err := backups.BeginGeneration(tx, random, now, writes...); err != nil {
		return fmt.Errorf("begin a new generation: %w", err)
	}
	state.Store = store.Encode(tx.Commit(index))
	return nil
}
