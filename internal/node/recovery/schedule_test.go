package recovery_test

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"filippo.io/age"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/node/recovery"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// manager is a recovery.Source.
type manager struct{ state *replica.Memory }

func (m manager) State() *store.Snapshot { return m.state.View() }

func (manager) Backup(context.Context, bool) ([]byte, error) { return []byte("state"), nil }

// TestExtraBackups: a secret that changed after the daily backup was in no backup for up to a day.
func TestExtraBackups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		key, err := age.GenerateX25519Identity()
		if err != nil {
			t.Fatal(err)
		}
		root, dir, node := t.TempDir(), t.TempDir(), manager{fixture.NewState(t, fixture.Cluster())}
		start := func() (*recovery.AutoBackups, func()) {
			config := recovery.BackupConfig{Keys: []string{key.Recipient().String()}, Dir: dir, Keep: 3}
			b := recovery.NewAutoBackups(config, root, "m1", "1.1.0", slog.New(slog.DiscardHandler))
			ctx, cancel := context.WithCancel(t.Context())
			go func() {
				if err := b.Run(ctx, node); err != nil {
					t.Error(err)
				}
			}()
			return b, func() { cancel(); synctest.Wait() }
		}
		addSecret := func() {
			if _, err := node.state.Update(t.Context(), func(tx *store.Tx) error {
				name := fmt.Sprint("secret", tx.Snapshot().Index())
				return tx.Create(&api.Secret{Id: name, Spec: &api.SecretSpec{Annotations: &api.Annotations{Name: name}}})
			}); err != nil {
				t.Fatal(err)
			}
		}
		want := func(when string, after time.Duration, daily, extra int) {
			t.Helper()
			time.Sleep(after)
			synctest.Wait()
			for kind, n := range map[string]int{"daily": daily, "extra": extra} {
				if files, _ := filepath.Glob(filepath.Join(dir, kind+"-m1-*.backup")); len(files) != n {
					t.Errorf("%s: got %q, want %d %s backups", when, files, n, kind)
				}
			}
		}

		addSecret()
		_, stop := start()
		want("without a change", time.Hour, 1, 0)
		for range 3 {
			addSecret()
			want("during some changes", time.Minute, 1, 0)
		}
		want("after these", backups.ChangeDelay, 1, 1)
		stop()

		_, stop = start()
		want("after a restart", time.Hour, 1, 1)
		addSecret()
		stop()

		b, stop := start()
		defer stop()
		want("after a change before a restart", backups.ChangeDelay+time.Minute, 1, 2)
		for range 5 {
			time.Sleep(time.Second)
			if file, err := b.Request(t.Context()); err != nil || filepath.Dir(file) != dir {
				t.Errorf("a request returns %q, %v", file, err)
			}
		}
		want("after many requests", 0, 1, 3)
		want("on the next day", 22*time.Hour, 2, 3)
	})
}
