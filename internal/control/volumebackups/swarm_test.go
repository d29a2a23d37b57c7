package volumebackups_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"filippo.io/age"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/volumebackups"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// fakeRestic keeps a line "ID TAGS" for each snapshot in a file beside itself. None expires by a policy.
const fakeRestic = `#!/bin/sh
list=$0.snapshots
touch "$list"
case $1 in
version) echo restic 0.18.0 ;;
snapshots) echo "[$(sed 's/,/","/g; s/\(.*\) \(.*\)/{"id":"\1","tags":["\2"]}/' "$list" | paste -sd,)]" ;;
backup) cat >/dev/null; echo "s$$ $7" >>"$list"; echo "{\"snapshot_id\":\"s$$\"}" ;;
forget) if [ "$2" = --prune ]; then shift 3; for id; do sed -i "/^$id /d" "$list"; done; else echo []; fi ;;
esac
`

// TestExtraCopiesOfSwarm: a secret that changed after the daily backup reached the target only a day later.
func TestExtraCopiesOfSwarm(t *testing.T) {
	restic := filepath.Join(t.TempDir(), "restic")
	if err := os.WriteFile(restic, []byte(fakeRestic), 0o700); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", filepath.Dir(restic)+":"+os.Getenv("PATH"))
	key, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		state := fixture.NewState(t, fixture.Cluster())
		update := func(change func(*store.Tx) error) {
			if _, err := state.Update(t.Context(), change); err != nil {
				t.Fatal(err)
			}
		}
		addSecret := func(tx *store.Tx) error {
			name := fmt.Sprint("secret", tx.Snapshot().Index())
			return tx.Create(&api.Secret{Id: name, Spec: &api.SecretSpec{Annotations: &api.Annotations{Name: name}}})
		}
		c := volumebackups.New(volumebackups.Config{
			State: state, Random: rand.Reader, Clock: time.Now, Log: slog.New(slog.DiscardHandler),
			Swarm: func(context.Context) ([]byte, error) { return []byte("state"), nil },
		})
		lead := func() (stop func()) {
			ctx, cancel := context.WithCancel(t.Context())
			go func() {
				if err := c.Run(ctx); err != nil {
					t.Error(err)
				}
			}()
			return func() { cancel(); synctest.Wait() }
		}
		want := func(when string, after time.Duration, daily, extra int) {
			t.Helper()
			time.Sleep(after)
			synctest.Wait()
			list, err := os.ReadFile(restic + ".snapshots")
			if strings.Count(string(list), ",swarm=") != daily || strings.Count(string(list), ",extra-swarm=") != extra {
				t.Errorf("%s: want %d daily and %d extra backups, got\n%s%v\n%v", when, daily, extra, list, err, backups.Targets(state.View()))
			}
		}

		update(func(tx *store.Tx) error {
			return backups.PutTarget(tx, rand.Reader,
				&skepv1.BackupTarget{Name: "nas", Location: "rest:https://backup.invalid", RecoveryKey: key.String(), Swarm: true})
		})
		stop := lead()
		want("without a change", time.Hour, 1, 0)
		for range 3 {
			update(addSecret)
			want("during some changes", time.Minute, 1, 0)
		}
		want("after these", time.Hour, 1, 1)
		update(addSecret)
		stop()

		defer lead()()
		want("after a change under the former leader", backups.ChangeDelay+time.Minute, 1, 2)
		for i := range 7 {
			asked, err := c.RequestSwarmBackup(t.Context(), nil)
			if err != nil || len(asked.GetTargets()) != 1 || asked.GetTargets()[0].GetRecoveryKey() != "" {
				t.Fatal(asked, err)
			}
			want("after a request", time.Second, 1, min(3+i, 7))
		}
		want("on the next day", 22*time.Hour, 2, 7)
	})
}
