package recovery

import (
	"cmp"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"filippo.io/age"

	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/atomicfile"
	"github.com/skep-dev/skep/internal/platform/backupstore"
)

const (
	// dailyInterval is the interval between a manager's daily backups, and retryDelay the delay after a failure.
	dailyInterval = 24 * time.Hour
	retryDelay    = 10 * time.Minute
	// checkInterval is how often a node checks whether it is a manager with a backup due.
	checkInterval = time.Minute
	defaultKeep   = 7
	// inputsFile, in the default backup directory, holds the backups.Inputs of the last backup.
	inputsFile = "inputs"
)

// Source is the node whose swarm is backed up.
type Source interface {
	// State returns the node's copy of the state, or nil unless it is a running manager.
	State() *store.Snapshot
	// Backup returns the swarm's state: everything acknowledged before the call or, if stale is set, the local copy.
	Backup(ctx context.Context, stale bool) ([]byte, error)
}

// saved is the result of a backup.
type saved struct {
	file string
	err  error
}

// Request makes an extra backup now, and returns its path; "" if no backup key is configured. Run must be running.
func (b *AutoBackups) Request(ctx context.Context) (string, error) {
	if len(b.Config.Keys) == 0 {
		return "", nil
	}
	result := make(chan saved, 1)
	select {
	case b.requests <- result:
	case <-ctx.Done():
		return "", ctx.Err()
	}
	select {
	case r := <-result:
		return r.file, r.err
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

// schedule is the state of Run.
type schedule struct {
	*AutoBackups

	node  Source
	where backupstore.Store
	to    []age.Recipient
	// inputs are the backups.Inputs of the last backup.
	inputs string
	lag    backups.Lag
}

// Run makes backups while this node is a manager, if a backup key is configured: one every day, and extra ones after a
// secret or a stored variable has changed, and on request.
func (b *AutoBackups) Run(ctx context.Context, node Source) error {
	to, err := b.Config.recipients()
	if err != nil || len(to) == 0 {
		return err
	}
	inputs, _ := os.ReadFile(b.inputsPath()) // without it, one more backup is made
	where := backupstore.Store{Dir: cmp.Or(b.Config.Dir, DefaultStore(b.DataRoot).Dir)}
	s := &schedule{AutoBackups: b, node: node, where: where, to: to, inputs: string(inputs)}
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-timer.C:
			timer.Reset(s.saveIfDue(ctx))
		case result := <-b.requests:
			file, err := s.save(ctx, backups.Extra, false)
			result <- saved{file, err}
		}
	}
}

func (b *AutoBackups) inputsPath() string {
	return filepath.Join(DefaultStore(b.DataRoot).Dir, inputsFile)
}

// saveIfDue makes the backup that is due, if any, and returns the time until the next check.
func (s *schedule) saveIfDue(ctx context.Context) time.Duration {
	kind := s.due()
	if kind == backups.NoStateBackup {
		return checkInterval
	}
	_, err := s.save(ctx, kind, true)
	if err == nil || ctx.Err() != nil {
		return checkInterval
	}
	s.setErr(err)
	s.Log.Error("the backup of the swarm failed and will be retried", slog.Duration("again_in", retryDelay), slog.Any("error", err))
	return retryDelay
}

// due returns the backup to make now. A daily one is due if the newest is a day old or cannot be found, and also if it is
// dated in the future, after the clock was set back.
func (s *schedule) due() backups.StateBackup {
	state := s.node.State()
	if state == nil {
		return backups.NoStateBackup
	}
	made, err := s.where.Newest(s.prefix(backups.Daily))
	switch since := time.Since(made); {
	case err != nil || since < 0 || since >= dailyInterval:
		return backups.Daily
	case s.lag.Observe(s.inputs, backups.Inputs(state), time.Now()):
		return backups.Extra
	default:
		return backups.NoStateBackup
	}
}

// prefix begins the names of this node's backups of a kind.
func (s *schedule) prefix(kind backups.StateBackup) string { return string(kind) + "-" + s.Hostname }

// save writes a backup, and returns its path. If allowStale is set and there is no leader, it backs up this manager's
// possibly stale copy, which may be needed soon.
func (s *schedule) save(ctx context.Context, kind backups.StateBackup, allowStale bool) (string, error) {
	before := s.node.State() // the backup is at least as new
	data, err := s.node.Backup(ctx, false)
	if err != nil && allowStale {
		data, err = s.node.Backup(ctx, true)
	}
	if err != nil {
		return "", err
	}
	file, err := s.where.Put(s.prefix(kind), "", time.Now(), data, cmp.Or(s.Config.Keep, defaultKeep), s.to...)
	if err != nil {
		return "", err
	}
	s.setErr(nil)
	s.Log.Info("made a backup of the swarm", slog.String("file", file), slog.Int("bytes", len(data)))
	if before != nil {
		s.remember(backups.Inputs(before))
	}
	return file, nil
}

// remember records the inputs of the last backup, also for the next start of the daemon.
func (s *schedule) remember(inputs string) {
	s.inputs, s.lag = inputs, backups.Lag{}
	err := os.MkdirAll(filepath.Dir(s.inputsPath()), 0o700)
	if err == nil {
		err = atomicfile.Write(s.inputsPath(), []byte(inputs), 0o600)
	}
	if err != nil {
		s.Log.Warn("cannot record which secrets the last backup has", slog.Any("error", err))
	}
}
