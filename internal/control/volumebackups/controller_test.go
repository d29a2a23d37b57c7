package volumebackups_test

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/volumebackups"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
	"github.com/skep-dev/skep/internal/sim/oldslots"
)

func record(service string) *skepv1.SlotVolumes {
	return &skepv1.SlotVolumes{Service: service, Slot: 1, Stay: true, Current: &skepv1.VolumeCopy{
		NodeId: "n1", Volumes: []*skepv1.LocalVolume{{Source: service, Name: service, Id: "a"}},
	}}
}

// newController returns a swarm in which db has the label skep.backup and old has lost it. Both have had a backup.
func newController(t *testing.T, change func(*store.Tx) error) (*volumebackups.Controller, *replica.Memory) {
	t.Helper()
	state := fixture.NewState(t, fixture.Cluster(), fixture.Service("s1", "db", fixture.WithLabel(volumespec.BackupLabel, "0 3 * * *")),
		fixture.Service("s2", "old"))
	if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
		err := backups.PutTarget(tx, rand.Reader, &skepv1.BackupTarget{Name: "nas", Location: "/nas", RecoveryKey: "HIDDEN"})
		for _, service := range []string{"db", "old"} {
			err = errors.Join(err, oldslots.Put(tx, record(service)), backups.Put(tx, rand.Reader, &skepv1.BackupStatus{
				Slot: volumes.SlotOf(record(service)), Target: "nas", BackupsRequested: 1, RunningSince: timestamppb.Now(),
				Good: &skepv1.BackupResult{StartedAt: timestamppb.New(time.Unix(1000, 0)), Bytes: 42},
			}))
		}
		return errors.Join(err, change(tx))
	}); err != nil {
		t.Fatal(err)
	}
	return volumebackups.New(volumebackups.Config{State: state, Random: rand.Reader, Clock: time.Now, Log: slog.New(slog.DiscardHandler)}), state
}

func unchanged(*store.Tx) error { return nil }

func TestMetrics(t *testing.T) {
	c, _ := newController(t, unchanged)
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(c.Metrics())
	families, err := registry.Gather()
	want := map[string]float64{
		"skep_volume_backup_timestamp_seconds": 1000, "skep_volume_backup_bytes": 42, "skep_volume_restore_test_timestamp_seconds": 0,
	}
	if err != nil || len(families) != len(want) {
		t.Fatal(families, err)
	}
	for _, f := range families {
		if m := f.GetMetric(); len(m) != 1 || m[0].GetLabel()[0].GetValue() != "db" || m[0].GetGauge().GetValue() != want[f.GetName()] {
			t.Errorf("%s: %v", f.GetName(), m)
		}
	}
}

func TestNewLeaderEndsInterruptedBackups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, state := newController(t, func(tx *store.Tx) error { // the status is lost with a removed target
			return errors.Join(oldslots.Put(tx, record("held")), backups.Hold(tx, rand.Reader, record("held")))
		})
		if volumes.Find(state.View(), "held", 1).GetHeld() == "" {
			t.Fatal("the slot is not held")
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go func() {
			if err := c.Run(ctx); err != nil {
				t.Error(err)
			}
		}()
		synctest.Wait()
		if why := volumes.Find(state.View(), "held", 1).GetHeld(); why != "" {
			t.Errorf("the slot is still %s", why)
		}
		for service, requests := range map[string]uint64{"db": 1, "old": 0} {
			if status := backups.Status(state.View(), record(service)); status.GetRunningSince() != nil || status.GetBackupsRequested() != requests {
				t.Errorf("the status of %s is %v", service, status)
			}
		}
	})
}

func TestTargetInUseStays(t *testing.T) {
	c, state := newController(t, unchanged)
	remove := &skepv1.RemoveBackupTargetRequest{Name: "nas"}
	if _, err := c.RemoveBackupTarget(t.Context(), remove); err == nil || !strings.Contains(err.Error(), "in use by service db") {
		t.Fatal(err)
	}
	if _, err := state.Update(t.Context(), func(tx *store.Tx) error { return tx.Remove(model.Services, "s1") }); err != nil {
		t.Fatal(err)
	}
	target, err := c.RemoveBackupTarget(t.Context(), remove)
	if err != nil || target.GetRecoveryKey() != "" || len(backups.Targets(state.View()))+len(backups.List(state.View())) > 0 {
		t.Errorf("removed %v, %v", target, err)
	}
}
