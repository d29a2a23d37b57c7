package volumebackups

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"time"

	"filippo.io/age"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/statebackup"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/backup/recoveries"
	"github.com/skep-dev/skep/internal/core/backup/recoveryplan"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/restic"
	"github.com/skep-dev/skep/internal/platform/wire"
)

const (
	// swarmTag is the tag of the snapshots of the swarm.
	swarmTag     = "skep"
	swarmTimeout = time.Hour
	// imagesTimeout bounds the time for which images delay the state.
	imagesTimeout = 6 * time.Hour
)

// RequestSwarmBackup implements skepv1.VolumeBackupsServer.
func (c *Controller) RequestSwarmBackup(
	ctx context.Context, _ *skepv1.RequestSwarmBackupRequest,
) (*skepv1.ListBackupTargetsResponse, error) {
	resp := new(skepv1.ListBackupTargetsResponse)
	err := c.users.Update(ctx, func(tx *store.Tx) error {
		resp.Targets = slices.DeleteFunc(backups.Targets(tx.Snapshot()), func(t *skepv1.BackupTarget) bool { return !t.GetSwarm() })
		for _, target := range resp.GetTargets() {
			target.SwarmRequests++
			if err := backups.PutTarget(tx, c.cfg.Random, target); err != nil {
				return err
			}
			target.RecoveryKey = ""
		}
		return nil
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return resp, nil
}

// copySwarmWhereDue starts the swarm's own backups that are due. It reports whether any target stores those.
func (t *term) copySwarmWhereDue(ctx context.Context, s *store.Snapshot) (used bool) {
	lags := map[string]backups.Lag{}
	for _, target := range backups.Targets(s) {
		if !target.GetSwarm() {
			continue
		}
		used = true
		key, clock, inputs := "target/"+target.GetName(), t.cfg.Clock(), backups.InputsOf(s, target)
		if _, running := t.jobs[key]; running {
			continue
		}
		lag := t.lags[key]
		changed := lag.Observe(target.GetSwarmInputs(), inputs, clock)
		if kind := backups.SwarmCopyDue(target, backups.List(s), changed, clock); kind != backups.NoStateBackup {
			t.start(ctx, key, job{target: target}, func(ctx context.Context) error { return t.copySwarm(ctx, target, kind, inputs) })
		} else {
			lags[key] = lag
		}
	}
	t.lags = lags
	return used
}

// copySwarm stores the swarm's own backup on a target, and records the result. The backup is at least as new as inputs.
func (c *Controller) copySwarm(ctx context.Context, target *skepv1.BackupTarget, kind backups.StateBackup, inputs string) error {
	result := &skepv1.BackupResult{StartedAt: timestamppb.New(c.cfg.Clock()), Requests: target.GetSwarmRequests()}
	if err := c.storeSwarm(ctx, target, kind, result); err != nil {
		result.Error = err.Error()
		c.cfg.Log.Warn("backup of the swarm not stored", slog.String("target", target.GetName()), slog.Any("error", err))
	}
	result.EndedAt = timestamppb.New(c.cfg.Clock())
	_, err := c.cfg.State.Update(ctx, func(tx *store.Tx) error {
		now, _ := backups.Target(tx.Snapshot(), target.GetName()) // it may have been removed or moved
		if now.GetLocation() != target.GetLocation() {
			return nil
		}
		result.Requests = min(result.GetRequests(), now.GetSwarmRequests()) // it may have been added again
		now.SwarmCopy = backups.Follow(now.GetSwarmCopy(), result)
		if result.GetError() == "" {
			now.SwarmInputs = inputs
			if kind == backups.Daily {
				now.SwarmDailyAt = result.GetStartedAt()
			}
		}
		return backups.PutTarget(tx, c.cfg.Random, now)
	})
	return err
}

func (c *Controller) storeSwarm(
	ctx context.Context, target *skepv1.BackupTarget, kind backups.StateBackup, result *skepv1.BackupResult,
) error {
	data, err := c.cfg.Swarm(ctx)
	if err != nil {
		return err
	}
	if now, _ := backups.Target(c.cfg.State.View(), target.GetName()); now.GetRecoveryKey() != target.GetRecoveryKey() {
		return errors.New("the target has been moved or removed") // the state may have its new key
	}
	tags := []string{swarmTag}
	if target.GetAll() { // first, so that the target has what the state names
		info, state, err := statebackup.Parse(data)
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(ctx, imagesTimeout)
		defer cancel()
		saved := store.Decode(state.GetStore(), info.Index)
		refs, missing := c.storeImages(ctx, target, saved)
		tags = append(tags, imageTags(saved, refs)...)
		result.Warning = strings.Join(missing, "; ")
	}
	sealed, err := seal(data, target.GetRecoveryKey())
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, swarmTimeout)
	defer cancel()
	return c.withRepository(ctx, target, backups.SwarmPath, func(repo *restic.Repository) error {
		kept, expired, err := c.addSwarm(ctx, target, repo, sealed, tags, kind, result)
		// Until a recovery is complete, the earlier states and their images may be needed for another attempt.
		if s := c.cfg.State.View(); err != nil || len(expired) == 0 || recoveryplan.AwaitsRestores(s, recoveries.Get(s)) {
			return err
		}
		if err := repo.Delete(ctx, expired); err != nil || !target.GetAll() {
			return err
		}
		if err := c.dropImages(ctx, target, append(kept, backups.Snapshot{Tags: tags})); err != nil { // the next backup tries again
			c.cfg.Log.Warn("expired images not deleted", slog.String("target", target.GetName()), slog.Any("error", err))
		}
		return nil
	})
}

// withRepository opens a repository of a target on this manager, for the duration of f.
func (c *Controller) withRepository(
	ctx context.Context, target *skepv1.BackupTarget, path string, f func(*restic.Repository) error,
) (err error) {
	spec, err := repository(c.cfg.State.View(), target, path)
	if err != nil {
		return err
	}
	work, err := os.MkdirTemp("", "skep-restic-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(work)) }()
	repo, err := restic.Open(ctx, spec, work)
	if err != nil {
		return err
	}
	return f(repo)
}

// addSwarm stores a sealed backup of the swarm. It returns the earlier snapshots that stay, and the IDs of the expired
// ones of its kind.
func (c *Controller) addSwarm(
	ctx context.Context, target *skepv1.BackupTarget, repo *restic.Repository, sealed *bytes.Buffer, tags []string,
	kind backups.StateBackup, result *skepv1.BackupResult,
) (kept []backups.Snapshot, expired []string, _ error) {
	all, err := repo.Prepare(ctx)
	if err != nil {
		return nil, nil, err
	}
	owner := backups.OwnerOf(c.cfg.State.View())
	tags = append(slices.Clone(tags), kind.Tag()+"="+owner.Name)
	stored, err := repo.Backup(ctx, restic.Source{Stream: sealed, Name: backups.SwarmFile}, tags)
	if err != nil {
		return nil, nil, err
	}
	result.Snapshot, result.Bytes = stored.ID, stored.Bytes
	var writes []*skepv1.BackupWriter
	for _, s := range all {
		writes = append(writes, backups.StateWrite(s))
	}
	expired = kind.Expired(all, owner, c.cfg.Clock())
	kept = slices.DeleteFunc(all, func(s backups.Snapshot) bool { return slices.Contains(expired, s.ID) })
	return kept, expired, c.noteWrites(ctx, target, writes...)
}

// seal encrypts the swarm's backup to a recovery key.
func seal(data []byte, recoveryKey string) (*bytes.Buffer, error) {
	identity, err := age.ParseX25519Identity(recoveryKey)
	if err != nil {
		return nil, fmt.Errorf("read the recovery key: %w", err)
	}
	sealed := new(bytes.Buffer)
	w, err := age.Encrypt(sealed, identity.Recipient())
	if err != nil {
		return nil, fmt.Errorf("encrypt the backup: %w", err)
	}
	_, err = w.Write(data)
	return sealed, errors.Join(err, w.Close())
}
