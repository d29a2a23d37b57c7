package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"filippo.io/age"

	"github.com/skep-dev/skep/internal/control/backup"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/pki"
	"github.com/skep-dev/skep/internal/platform/atomicfile"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/backupstore"
	"github.com/skep-dev/skep/internal/platform/checks"
	"github.com/skep-dev/skep/internal/platform/disk"
)

const (
	// backupEvery is the interval between a manager's automatic backups, and backupAgain the retry
	// delay after a failure.
	backupEvery = 24 * time.Hour
	backupAgain = 10 * time.Minute
	// backupLook is how often a node checks whether it is a manager with a backup due.
	backupLook = time.Minute
	// upgradeBackups is the number of pre-upgrade backups to keep.
	upgradeBackups = 3
	// versionFile holds the version of the daemon that last used the data root.
	versionFile = "version"
	// backupDir is the default backup directory, relative to the data root.
	backupDir = "backups"
)

// Backups configures a manager's automatic backups.
type Backups struct {
	// Keys are the age public keys that daily backups are encrypted to. Without a key, no daily
	// backup is made.
	Keys []string
	// Dir is where daily backups go, which may be on another machine; empty means below DataRoot.
	Dir string
	// Keep is the number of this node's daily backups to keep; zero means 7.
	Keep int
}

// recipients returns the parsed keys.
func (b Backups) recipients() ([]age.Recipient, error) {
	var to []age.Recipient
	for _, text := range b.Keys {
		r, err := age.ParseX25519Recipient(strings.TrimSpace(text))
		if err != nil {
			return nil, model.Errorf(model.Invalid, "--backup-key %q is not a public key of age, which begins with age1: `skep backup keygen` makes one", text)
		}
		to = append(to, r)
	}
	return to, nil
}

// backupFault holds the error of this node's automatic backups, for `skep status`.
type backupFault struct {
	mu  sync.Mutex
	err error
}

func (f *backupFault) set(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.err = err
}

func (f *backupFault) get() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.err
}

// check reports the last failed backup until one succeeds.
func (f *backupFault) check() checks.Check {
	return checks.Check{
		Name: "backup", Lost: "this node could not back up the swarm", Remedy: "mend that, and make a backup with `skep backup create` until then",
		Fresh: 30 * time.Second, Probe: func(context.Context) error { return f.get() },
	}
}

// backupKey returns the passphrase that protects the default backup key. It is the swarm's unlock key,
// so administrators who can unlock the managers have it.
func backupKey(kek []byte) string {
	if kek == nil {
		return ""
	}
	return pki.EncodeUnlockKey(kek)
}

// backupStore returns this node's default backup store.
func (c Config) backupStore() backupstore.Store {
	return backupstore.Store{Dir: filepath.Join(c.DataRoot, backupDir)}
}

// protectBackups seals this node's backup key with the current unlock key, following the autolock setting. was is the
// previous key-encryption key.
func (r *managerRole) protectBackups(was []byte) {
	if err := r.backupStore.Protect(backupKey(was), backupKey(r.keys.KEK())); err != nil {
		r.log.Warn("the key of backups from before an upgrade stays sealed with a former unlock key", slog.Any("error", err))
	}
}

// beforeUpgrade backs up a manager's state, as the previous version left it, when the daemon starts
// with a different version. Failures are reported and do not prevent startup.
func (s *membership) beforeUpgrade(kek []byte) {
	was, err := os.ReadFile(filepath.Join(s.cfg.DataRoot, versionFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.cfg.Log.Warn("cannot read which version worked here last", slog.Any("error", err))
	}
	before := strings.TrimSpace(string(was))
	if before == s.cfg.Version {
		return
	}
	if disk.Exists(filepath.Join(s.dir, "raft")) {
		begin := time.Now()
		file, err := s.saveStored(kek)
		if err != nil {
			err = fmt.Errorf("back up the swarm before version %s: %w", s.cfg.Version, err)
			s.backups.set(err)
			s.cfg.Log.Error("no backup was made before the upgrade", slog.Any("error", err))
		} else {
			s.cfg.Log.Info("saved the swarm's state before the upgrade",
				slog.String("file", file), slog.String("before", before), slog.String("version", s.cfg.Version), slog.Duration("took", time.Since(begin)))
		}
	}
	s.noteVersion()
}

// noteVersion records that this version has used the data root.
func (s *membership) noteVersion() {
	if err := atomicfile.Write(filepath.Join(s.cfg.DataRoot, versionFile), []byte(s.cfg.Version+"\n"), 0o600); err != nil {
		s.cfg.Log.Warn("cannot note which version works here", slog.Any("error", err))
	}
}

// saveStored writes a backup of the raft log on disk. It writes to the local disk so that a remote
// host cannot delay startup.
func (s *membership) saveStored(kek []byte) (string, error) {
	to, err := s.cfg.Backups.recipients()
	if err != nil {
		return "", err
	}
	if len(to) == 0 {
		key, err := s.cfg.backupStore().Key(backupKey(kek))
		if err != nil {
			return "", err
		}
		to = []age.Recipient{key.Recipient()}
	}
	_, deks, err := s.keys.Keys(kek)
	if err != nil {
		return "", err
	}
	state, index, err := replica.Stored(filepath.Join(s.dir, "raft"), slog.New(slog.DiscardHandler), deks...)
	if err != nil {
		return "", err
	}
	if len(state.GetStore().GetClusters()) == 0 {
		return "", model.Errorf(model.NotFound, "the raft log has no swarm yet")
	}
	data, err := backup.Encode(backup.Info{
		ClusterID: state.GetStore().GetClusters()[0].GetId(), Index: index, CreatedAt: time.Now(), Version: s.cfg.Version,
	}, state)
	if err != nil {
		return "", err
	}
	return s.cfg.backupStore().Put("upgrade", "to-"+s.cfg.Version, time.Now(), data, upgradeBackups, to...)
}

// backUpDaily makes a backup every day while this node is a manager, if a backup key is configured.
func (s *membership) backUpDaily(ctx context.Context) error {
	to, err := s.cfg.Backups.recipients()
	if err != nil || len(to) == 0 {
		return err
	}
	where, keep := s.cfg.backupStore(), s.cfg.Backups.Keep
	if s.cfg.Backups.Dir != "" {
		where.Dir = s.cfg.Backups.Dir
	}
	if keep == 0 {
		keep = 7
	}
	kind := "daily-" + s.cfg.Hostname
	for wait := time.Duration(0); backoff.Sleep(ctx, wait) == nil; {
		if wait = backupLook; !s.backupDue(where, kind) {
			continue
		}
		fault := s.saveNow(ctx, where, kind, keep, to)
		if ctx.Err() != nil {
			break
		}
		s.backups.set(fault)
		if fault != nil {
			s.cfg.Log.Error("the daily backup failed and is tried again", slog.Duration("again_in", backupAgain), slog.Any("error", fault))
			wait = backupAgain
		}
	}
	return nil //nolint:nilerr // asked to stop
}

// backupDue reports whether this node is a manager whose newest backup is a day old, or cannot be
// found. A backup dated in the future, after the clock was set back, also makes one due.
func (s *membership) backupDue(where backupstore.Store, kind string) bool {
	if _, err := s.role(); err != nil {
		return false
	}
	made, err := where.Newest(kind)
	since := time.Since(made)
	return err != nil || since < 0 || since >= backupEvery
}

// saveNow writes a backup of the swarm's current state. Without a leader it backs up this manager's
// possibly stale copy, which may be needed soon.
func (s *membership) saveNow(ctx context.Context, where backupstore.Store, kind string, keep int, to []age.Recipient) error {
	data, err := s.Backup(ctx, false)
	if err != nil {
		if data, err = s.Backup(ctx, true); err != nil {
			return err
		}
	}
	file, err := where.Put(kind, "", time.Now(), data, keep, to...)
	if err != nil {
		return err
	}
	s.cfg.Log.Info("made the daily backup of the swarm", slog.String("file", file), slog.Int("bytes", len(data)))
	return nil
}
