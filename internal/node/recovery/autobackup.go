package recovery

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
	"github.com/coreos/go-semver/semver"

	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/statebackup"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/atomicfile"
	"github.com/skep-dev/skep/internal/platform/backupstore"
	"github.com/skep-dev/skep/internal/platform/checks"
	"github.com/skep-dev/skep/internal/platform/keystore"
	"github.com/skep-dev/skep/internal/platform/raftstore"
)

const (
	// upgradeBackups is the number of pre-upgrade backups to keep.
	upgradeBackups = 3
	// versionFile holds the version of the daemon that last used the data root.
	versionFile = "version"
	// backupDir is the default backup directory, relative to the data root.
	backupDir = "backups"
)

// BackupConfig configures a manager's automatic backups.
type BackupConfig struct {
	// Keys are the age public keys that daily and extra backups are encrypted to. Without a key, none
	// is made.
	Keys []string
	// Dir is where they go, which may be on another machine; empty means below DataRoot.
	Dir string
	// Keep is the number of this node's backups of each kind to keep; zero means 7.
	Keep int
}

// recipients returns the parsed keys.
func (b BackupConfig) recipients() ([]age.Recipient, error) {
	var to []age.Recipient
	for _, text := range b.Keys {
		r, err := age.ParseX25519Recipient(strings.TrimSpace(text))
		if err != nil {
			return nil, model.Errorf(model.Invalid, "--backup-key %q is not an age public key (age1...): `skep backup keygen` makes one", text)
		}
		to = append(to, r)
	}
	return to, nil
}

// AutoBackups makes a manager's daily and extra backups, and one before each upgrade.
type AutoBackups struct {
	Config                      BackupConfig
	DataRoot, Hostname, Version string
	Log                         *slog.Logger
	// requests passes the requests of users to Run, which alone writes daily and extra backups. A sender blocks.
	requests chan chan<- saved

	mu  sync.Mutex
	err error // of the last backup
	// upgradeIndex is the raft index of the pre-upgrade backup that this daemon has made, or zero.
	upgradeIndex uint64
}

// NewAutoBackups returns the automatic backups of a daemon.
func NewAutoBackups(config BackupConfig, dataRoot, hostname, version string, log *slog.Logger) *AutoBackups {
	return &AutoBackups{Config: config, DataRoot: dataRoot, Hostname: hostname, Version: version, Log: log, requests: make(chan chan<- saved)}
}

func (b *AutoBackups) setErr(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.err = err
}

// ClearError ends the report of a failed backup, for a node that has left the swarm.
func (b *AutoBackups) ClearError() { b.setErr(nil) }

// Check returns the host check that reports the last failed backup until one succeeds.
func (b *AutoBackups) Check() checks.Check {
	return checks.Check{
		Name: "backup", Lost: "this node could not back up the swarm",
		Remedy: "fix the cause, and until then make backups with `skep backup create`",
		Fresh:  30 * time.Second, Probe: func(context.Context) error {
			b.mu.Lock()
			defer b.mu.Unlock()
			return b.err
		},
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

// DefaultStore returns the default backup store of a data root.
func DefaultStore(dataRoot string) backupstore.Store {
	return backupstore.Store{Dir: filepath.Join(dataRoot, backupDir)}
}

// BeforeUpgrade backs up a manager's state, as the previous version left it, when the daemon starts
// with a different version. Failures are reported and do not prevent startup.
func (b *AutoBackups) BeforeUpgrade(raftDir string, keys *keystore.Store, kek []byte) {
	was, err := os.ReadFile(filepath.Join(b.DataRoot, versionFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		b.Log.Warn("cannot read the version that last used the data root", slog.Any("error", err))
	}
	previous := strings.TrimSpace(string(was))
	if previous == b.Version {
		return
	}
	if raftstore.Exists(raftDir) {
		b.saveBeforeUpgrade(kek, func() ([]byte, uint64, error) { return b.encodeStored(raftDir, previous, keys, kek) })
	}
	b.RecordVersion()
}

// BeforeMigration backs up the state that a leader is about to migrate, if that has changed since BeforeUpgrade. index is
// that of its last change. Failures are reported and do not prevent the migration, without which the swarm has no leader.
func (b *AutoBackups) BeforeMigration(index uint64, kek []byte, encode func() ([]byte, error)) {
	b.mu.Lock()
	isSaved := index <= b.upgradeIndex
	b.mu.Unlock()
	if isSaved {
		return
	}
	b.saveBeforeUpgrade(kek, func() ([]byte, uint64, error) {
		data, err := encode()
		return data, index, err
	})
}

// saveBeforeUpgrade writes a pre-upgrade backup, and reports the result. encode returns the state and its raft index.
func (b *AutoBackups) saveBeforeUpgrade(kek []byte, encode func() ([]byte, uint64, error)) {
	var file string
	begin := time.Now()
	data, index, err := encode()
	if errors.Is(err, errAlreadyMigrated) {
		return
	}
	if err == nil {
		file, err = b.putLocally(data, kek)
	}
	if err != nil {
		err = fmt.Errorf("back up the swarm before version %s: %w", b.Version, err)
		b.setErr(err)
		b.Log.Error("no backup was made before the upgrade", slog.Any("error", err))
		return
	}
	b.mu.Lock()
	b.upgradeIndex = index
	b.mu.Unlock()
	b.Log.Info("saved the swarm's state before the upgrade",
		slog.String("file", file), slog.String("version", b.Version), slog.Duration("took", time.Since(begin)))
}

// RecordVersion records that this version has used the data root.
func (b *AutoBackups) RecordVersion() {
	if err := atomicfile.Write(filepath.Join(b.DataRoot, versionFile), []byte(b.Version+"\n"), 0o600); err != nil {
		b.Log.Warn("cannot record the version in the data root", slog.Any("error", err))
	}
}

// errAlreadyMigrated means that the previous version could not restore the state, as after a downgrade that came too late.
// A backup of it would displace those that it can restore.
var errAlreadyMigrated = errors.New("the state is too new for the previous version")

// encodeStored returns a backup of the raft log on disk, and its raft index. previous is the version that ran before.
func (b *AutoBackups) encodeStored(raftDir, previous string, keys *keystore.Store, kek []byte) ([]byte, uint64, error) {
	_, deks, err := keys.Keys(kek)
	if err != nil {
		return nil, 0, err
	}
	state, index, err := replica.Stored(raftDir, slog.New(slog.DiscardHandler), deks...)
	if err != nil {
		return nil, 0, err
	}
	if len(state.GetStore().GetClusters()) == 0 {
		return nil, 0, model.Errorf(model.NotFound, "the raft log has no swarm yet")
	}
	if isEarlierRelease(previous) && store.CheckState(state, feature.LevelPrevious) != nil {
		return nil, 0, errAlreadyMigrated
	}
	data, err := statebackup.Encode(statebackup.Info{
		ClusterID: state.GetStore().GetClusters()[0].GetId(), Index: index, CreatedAt: time.Now(), Version: b.Version,
	}, state)
	return data, index, err
}

// isEarlierRelease reports whether a version precedes this release and its development builds.
func isEarlierRelease(version string) bool {
	v, err := semver.NewVersion(version)
	return err == nil && v.LessThan(*semver.New(feature.NewestVersion + "-0"))
}

// putLocally stores a pre-upgrade backup, and returns its file. It writes to the local disk so that a remote host cannot
// delay the upgrade.
func (b *AutoBackups) putLocally(data, kek []byte) (string, error) {
	to, err := b.Config.recipients()
	if err != nil {
		return "", err
	}
	if len(to) == 0 {
		key, err := DefaultStore(b.DataRoot).Key(backupKey(kek))
		if err != nil {
			return "", err
		}
		to = []age.Recipient{key.Recipient()}
	}
	return DefaultStore(b.DataRoot).Put("upgrade", "to-"+b.Version, time.Now(), data, upgradeBackups, to...)
}

// ProtectKey reseals the default backup key of a store when the key-encryption key changes, following the autolock
// setting.
func ProtectKey(store backupstore.Store, oldKEK, newKEK []byte) error {
	return store.Protect(backupKey(oldKEK), backupKey(newKEK))
}
