package volumebackups

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"time"

	"filippo.io/age"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backups"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/restic"
)

const (
	// swarmFile is the name of the only file in a snapshot of the swarm, and swarmTag the tag of such snapshots.
	swarmFile    = "swarm.backup"
	swarmTag     = "skep"
	swarmTimeout = time.Hour
)

// copySwarm stores the swarm's own backup on a target, and records the result.
func (c *Controller) copySwarm(ctx context.Context, target *skepv1.BackupTarget) error {
	result := &skepv1.BackupResult{StartedAt: timestamppb.New(c.cfg.Clock())}
	if err := c.storeSwarm(ctx, target, result); err != nil {
		result.Error = err.Error()
		c.cfg.Log.Warn("backup of the swarm not stored", slog.String("target", target.GetName()), slog.Any("error", err))
	}
	result.EndedAt = timestamppb.New(c.cfg.Clock())
	_, err := c.cfg.State.Update(ctx, func(tx *store.Tx) error {
		now, _ := backups.Target(tx.Snapshot(), target.GetName()) // it may have been removed
		if now == nil {
			return nil
		}
		now.SwarmCopy = backups.Follow(now.GetSwarmCopy(), result)
		return backups.PutTarget(tx, c.cfg.Random, now)
	})
	return err
}

func (c *Controller) storeSwarm(ctx context.Context, target *skepv1.BackupTarget, result *skepv1.BackupResult) error {
	ctx, cancel := context.WithTimeout(ctx, swarmTimeout)
	defer cancel()
	sealed, err := c.sealSwarm(ctx, target.GetRecoveryKey())
	if err != nil {
		return err
	}
	return c.withRepository(ctx, target, backups.SwarmPath, func(repo *restic.Repository) error {
		return c.addSwarm(ctx, repo, sealed, result)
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

// addSwarm stores a sealed backup of the swarm, and deletes the expired ones.
func (c *Controller) addSwarm(ctx context.Context, repo *restic.Repository, sealed *bytes.Buffer, result *skepv1.BackupResult) error {
	earlier, err := repo.Prepare(ctx)
	if err != nil {
		return err
	}
	// A new swarm on the same target must not age out the backups of the one that it replaces.
	own := "swarm=" + c.cfg.State.View().Cluster().GetId()
	stored, err := repo.Backup(ctx, restic.Source{Stream: sealed, Name: swarmFile}, []string{swarmTag, own})
	if err != nil {
		return err
	}
	result.Snapshot, result.Bytes = stored.ID, stored.Bytes
	if !slices.ContainsFunc(earlier, func(s restic.Snapshot) bool { return slices.Contains(s.Tags, own) }) {
		return nil
	}
	expired, err := repo.Expired(ctx, own, map[string]int{"daily": 7, "weekly": 4})
	return cmp.Or(err, repo.Delete(ctx, expired))
}

// sealSwarm returns the swarm's backup, encrypted to a recovery key.
func (c *Controller) sealSwarm(ctx context.Context, recoveryKey string) (*bytes.Buffer, error) {
	identity, err := age.ParseX25519Identity(recoveryKey)
	if err != nil {
		return nil, fmt.Errorf("read the recovery key: %w", err)
	}
	data, err := c.cfg.Swarm(ctx)
	if err != nil {
		return nil, err
	}
	sealed := new(bytes.Buffer)
	w, err := age.Encrypt(sealed, identity.Recipient())
	if err != nil {
		return nil, fmt.Errorf("encrypt the backup: %w", err)
	}
	_, err = w.Write(data)
	return sealed, errors.Join(err, w.Close())
}
