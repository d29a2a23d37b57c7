package volumebackups_test

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"path"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/volumebackups"
	"github.com/skep-dev/skep/internal/control/volumemover"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/volumecall"
	"github.com/skep-dev/skep/internal/sim/fixture"
	"github.com/skep-dev/skep/internal/sim/oldslots"
)

// restoreFrom restores the service db from backups by slot. The worker n1 has db.1, and must not read other slots.
func restoreFrom(t *testing.T, slots map[string][]*skepv1.VolumeBackup) error {
	t.Helper()
	state := fixture.NewState(t, fixture.Cluster(), fixture.SkepNode("n1", api.NodeRole_WORKER, "1.3.0", "23"),
		fixture.SkepNode("m1", api.NodeRole_MANAGER, "1.3.0", "23"))
	if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
		return errors.Join(oldslots.Put(tx, record("db")),
			backups.PutTarget(tx, rand.Reader, &skepv1.BackupTarget{Name: "nas", Location: "/nas"}))
	}); err != nil {
		t.Fatal(err)
	}
	dial := func(_ context.Context, nodeID string) (io.ReadWriteCloser, error) {
		near, far := net.Pipe()
		go func() {
			conn, call := volumecall.New(far), new(skepv1.VolumeCall)
			_ = conn.Receive(call)
			slot := path.Base(call.GetRepository().GetPath())
			if nodeID == "n1" && slot != "db.1" {
				t.Errorf("the worker got the password of %s", slot)
			}
			_ = conn.Send(&skepv1.VolumeReply{Backups: slots[slot]})
			_ = conn.Close()
		}()
		return near, nil
	}
	mover := volumemover.New(volumemover.Config{State: state})
	c := volumebackups.New(volumebackups.Config{State: state, Dial: dial, Clock: time.Now, Mover: mover})
	_, err := c.RestoreVolume(t.Context(), &skepv1.RestoreVolumeRequest{Backup: &skepv1.BackupSelector{Name: "db"}})
	return err
}

func TestSearchForPrimarySlot(t *testing.T) {
	made := func(second int64, primary, size uint64) *skepv1.VolumeBackup {
		return &skepv1.VolumeBackup{
			Snapshot: "ab", Swarm: "lost", Time: timestamppb.New(time.Unix(second, 0)), PrimarySlot: primary, Bytes: size,
		}
	}
	for want, slots := range map[string]map[string][]*skepv1.VolumeBackup{
		"name the slot, as db.2": {"db.1": {made(1, 1, 100)}, "db.2": {made(2, 2, 100)}},
		// Slot 2 was the primary slot only before slot 1.
		"less than a tenth": {"db.1": {made(3, 1, 100), made(4, 1, 1)}, "db.2": {made(2, 2, 100)}},
	} {
		if err := restoreFrom(t, slots); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
