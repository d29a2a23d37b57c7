package sim

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/statebackup"
	"github.com/skep-dev/skep/internal/node/recovery"
	"github.com/skep-dev/skep/internal/platform/backupstore"
	"github.com/skep-dev/skep/internal/sim/slow"
)

// backedUp returns the backups of a kind in a directory, oldest first.
func backedUp(t *testing.T, dir, kind string) []string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, kind+"-*.backup"))
	if err != nil {
		t.Fatal(err)
	}
	return files
}

func openBackup(t *testing.T, file string, key age.Identity) *api.StoreSnapshot {
	t.Helper()
	sealed, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	r, err := age.Decrypt(bytes.NewReader(sealed), key)
	if err != nil {
		t.Fatalf("%s: %v", file, err)
	}
	data, err := io.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	_, state, err := statebackup.Parse(data)
	if err != nil {
		t.Fatalf("%s: %v", file, err)
	}
	return state.GetStore()
}

// TestBackupBeforeUpgrade checks that each manager backs up its state once when it starts with another version,
// encrypted like its disk.
func TestBackupBeforeUpgrade(t *testing.T) {
	slow.Skip(t)
	inWorld(t, 1, 4, func(w *world) {
		w.initSwarm(3)
		w.mustCreate(service("web", 2))
		w.await("it runs", time.Minute, w.converged)
		restart := func(m *machine, version string) {
			m.halt()
			m.version = version
			m.start()
			w.await("the nodes are ready", time.Minute, w.nodesReady)
		}
		for _, m := range w.machines {
			restart(m, "9.0.1+sim")
			restart(m, "9.0.1+sim")
		}
		// A downgrade after the migration fails. The state that it leaves is no pre-upgrade state.
		w.check(os.WriteFile(filepath.Join(w.machines[0].dir, "data", "version"), []byte("1.2.0+31f97def\n"), 0o600))
		restart(w.machines[0], "9.0.1+sim")
		if files := backedUp(t, filepath.Join(w.machines[3].dir, "data", "backups"), "*"); len(files) > 0 {
			t.Errorf("a worker has backups: %q", files)
		}
		for _, m := range w.machines[:3] {
			s := backupstore.Store{Dir: filepath.Join(m.dir, "data", "backups")}
			key, err := s.Key("")
			if err != nil {
				t.Fatal(err)
			}
			files := backedUp(t, s.Dir, "upgrade")
			if len(files) != 1 {
				t.Fatalf("%s has the backups %q, want one", m.name, files)
			}
			if state := openBackup(t, files[0], key); len(state.GetServices()) != 1 || len(state.GetNodes()) != 4 {
				t.Errorf("%s saved %d services and %d nodes", m.name, len(state.GetServices()), len(state.GetNodes()))
			}
		}
		// With autolock, the backups are unreadable without the unlock key.
		unlock := w.lock(w.machines[:3])
		for _, m := range w.machines[:3] {
			file := filepath.Join(m.dir, "data", "backups", backupstore.KeyFile)
			w.await("the key of "+m.name+" is sealed", time.Minute, func() error {
				data, err := os.ReadFile(file)
				if err == nil && backupstore.Sealed(data) {
					_, err = backupstore.Open(data, unlock)
					return err
				}
				return fmt.Errorf("it is not: %w", err)
			})
		}
	})
}

// TestDailyBackups checks that a manager makes a backup when the newest is a day old, and that a worker makes none.
func TestDailyBackups(t *testing.T) {
	inWorld(t, 1, 2, func(w *world) {
		key, err := age.GenerateX25519Identity()
		if err != nil {
			t.Fatal(err)
		}
		dir := filepath.Join(w.base, "elsewhere")
		for _, m := range w.machines {
			m.halt()
			m.backups = recovery.BackupConfig{Keys: []string{key.Recipient().String()}, Dir: dir, Keep: 2}
			m.start()
		}
		w.initSwarm(1)
		wait := func(n int) (files []string) {
			w.await(fmt.Sprintf("there are %d backups", n), 3*time.Minute, func() error {
				files = backedUp(t, dir, "daily-m1")
				if len(files) != n {
					return fmt.Errorf("there are %q", files)
				}
				return nil
			})
			return files
		}
		first := wait(1)[0]
		w.sleep(5 * time.Minute)
		wait(1)
		for i := range 3 {
			// Let the new backup become older than a day.
			files := wait(min(i+1, 2))
			made := time.Now().Add(time.Duration(i-100) * time.Hour).UTC().Format("20060102T150405Z")
			if err := os.Rename(files[len(files)-1], filepath.Join(dir, "daily-m1-"+made+".backup")); err != nil {
				t.Fatal(err)
			}
			w.sleep(2 * time.Minute)
		}
		files := wait(2)
		if state := openBackup(t, files[1], key); len(state.GetNodes()) != 2 {
			t.Errorf("the backup has %d nodes", len(state.GetNodes()))
		}
		if files[1] == first {
			t.Error("the first backup is still the newest")
		}
		if files := backedUp(t, dir, "daily-m2"); len(files) > 0 {
			t.Errorf("a worker made %q", files)
		}
	})
}
