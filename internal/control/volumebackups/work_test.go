package volumebackups_test

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/volumebackups"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/volumecall"
	"github.com/skep-dev/skep/internal/sim/fixture"
	"github.com/skep-dev/skep/internal/sim/oldslots"
	"github.com/skep-dev/skep/internal/sim/slow"
)

// node answers the volume calls of a leader from a repository in memory.
type node struct {
	state *replica.Memory

	mu      sync.Mutex
	list    []*skepv1.VolumeBackup
	damaged bool
	// hangs is set while restore tests do not end.
	hangs bool
	// stalls is the service whose backups do not end, and orders are those of all backups.
	stalls string
	orders []*skepv1.BackupOrder
	// pauseFailure is as in a reply.
	pauseFailure string

	controller *volumebackups.Controller
}

func (n *node) dial(ctx context.Context, _ string) (io.ReadWriteCloser, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.damaged {
		n.damaged = false
		return nil, errors.New("restic restore: ciphertext verification failed")
	}
	near, far := net.Pipe()
	context.AfterFunc(ctx, func() { _ = near.Close() })
	go func() {
		conn, call := volumecall.New(far), new(skepv1.VolumeCall)
		if conn.Receive(call) == nil {
			if reply := n.answer(call); reply != nil {
				_ = conn.Send(reply)
			} else {
				_ = conn.Receive(call) // until the leader gives up
			}
		}
		_ = conn.Close()
	}()
	return near, nil
}

func (n *node) answer(call *skepv1.VolumeCall) *skepv1.VolumeReply {
	n.mu.Lock()
	defer n.mu.Unlock()
	if call.GetAction() == skepv1.VolumeCall_TEST && n.hangs {
		return nil
	}
	if call.GetAction() != skepv1.VolumeCall_BACKUP {
		return &skepv1.VolumeReply{Backups: n.list}
	}
	order := call.GetBackup()
	n.orders = append(n.orders, order)
	if order.GetSlot().GetService() == n.stalls {
		return nil
	}
	if n.pauseFailure != "" {
		return &skepv1.VolumeReply{PauseFailure: n.pauseFailure}
	}
	made := &skepv1.VolumeBackup{Snapshot: rand.Text(), Mode: "pause", Volumes: []string{"db"}, Swarm: order.GetSwarm()}
	missing := order.GetLast() != "" && len(n.list) == 0
	n.list = append(n.list, made)
	return &skepv1.VolumeReply{Backups: []*skepv1.VolumeBackup{made}, Repaired: order.GetRepair(), LastMissing: missing}
}

// after changes the node, lets time pass, and returns the status of db.1.
func (n *node) after(d time.Duration, change func()) *skepv1.BackupStatus {
	n.mu.Lock()
	change()
	n.mu.Unlock()
	time.Sleep(d)
	synctest.Wait()
	return backups.Status(n.state.View(), record("db"))
}

// lead runs a leader for the service db, whose task mounts volumes. Only the volume db is recorded.
func lead(t *testing.T, labels map[string]string, sources ...string) *node {
	t.Helper()
	service := fixture.Service("s1", "db", fixture.WithContainer(func(c *api.ContainerSpec) {
		for _, source := range sources {
			c.Mounts = append(c.Mounts, &api.Mount{Type: api.Mount_VOLUME, Source: source, Target: "/" + source})
		}
	}))
	service.Spec.Annotations.Labels = labels
	task := fixture.Task("t1", "s1", 1, api.TaskState_RUNNING, api.TaskState_RUNNING)
	task.NodeId, task.Spec = "n1", service.GetSpec().GetTask()
	n := &node{state: fixture.NewState(t, fixture.Cluster(), service, task, fixture.SkepNode("n1", api.NodeRole_WORKER, "1.3.0", "23"))}
	if _, err := n.state.Update(t.Context(), func(tx *store.Tx) error {
		return errors.Join(oldslots.Put(tx, record("db")),
			backups.PutTarget(tx, rand.Reader, &skepv1.BackupTarget{Name: "nas", Location: "/nas"}))
	}); err != nil {
		t.Fatal(err)
	}
	c := volumebackups.New(volumebackups.Config{
		State: n.state, Dial: n.dial, Random: rand.Reader, Clock: time.Now, Log: slog.New(slog.DiscardHandler),
	})
	n.controller = c
	go func() {
		if err := c.Run(t.Context()); err != nil {
			t.Error(err)
		}
	}()
	return n
}

func nothing() {}

func TestVanishedRepository(t *testing.T) {
	for finder, schedule := range map[string]string{"a check": "30 0 * * *", "a backup": "0,30 * * * *"} {
		synctest.Test(t, func(t *testing.T) {
			n := lead(t, map[string]string{volumespec.BackupLabel: schedule}, "db")
			first := n.after(31*time.Minute, nothing)
			if first.GetGoodTest() == nil || first.GetMissing() != nil {
				t.Fatalf("the status is %v", first)
			}
			status := n.after(time.Hour, func() { n.list = nil })
			if status.GetMissing().GetSnapshot() != first.GetGood().GetSnapshot() || status.GetGood() == nil ||
				status.GetGoodTest().GetSnapshot() == first.GetGood().GetSnapshot() {
				t.Errorf("after %s: %v", finder, status)
			}
		})
	}
}

func TestBackupAfterFailedTestRepairs(t *testing.T) {
	slow.Skip(t)
	synctest.Test(t, func(t *testing.T) {
		n := lead(t, map[string]string{volumespec.BackupLabel: "30 0 * * *"}, "db")
		status := n.after(31*time.Minute, nothing)
		n.after(0, func() { n.damaged = true })
		status.TestsRequested++
		if _, err := n.state.Update(t.Context(), func(tx *store.Tx) error { return backups.Put(tx, rand.Reader, status) }); err != nil {
			t.Fatal(err)
		}
		if status := n.after(time.Minute, nothing); !status.GetSuspect() {
			t.Errorf("after the test: %v", status)
		}
		if status := n.after(24*time.Hour, nothing); status.GetSuspect() {
			t.Errorf("after the next backup: %v", status)
		}
	})
}

func TestSkippedCommandHasNotPassed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // the node stores files, as it does for a replica that is scaled down
		n := lead(t, map[string]string{volumespec.BackupLabel: "30 0 * * *", volumespec.BackupDumpLabel: "dump", volumespec.BackupTestLabel: "false"}, "db")
		status := n.after(time.Hour, nothing)
		if test := status.GetLastTest(); !test.GetSkipped() || test.GetError() == "" || test.GetNumber() != 1 || status.GetGoodTest() != nil {
			t.Errorf("the status is %v", status)
		}
	})
}

func TestBackupWithoutAMountedVolumeIsNotGood(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		status := lead(t, map[string]string{volumespec.BackupLabel: "30 0 * * *"}, "db", "nfs").after(time.Hour, nothing)
		if last := status.GetLast(); !strings.Contains(last.GetError(), "volume nfs") || last.GetNumber() != 1 || status.GetGood() != nil {
			t.Errorf("the status is %v", status)
		}
	})
}

func TestBackupsContinueDuringATest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := lead(t, map[string]string{volumespec.BackupLabel: "*/10 * * * *"}, "db")
		status := n.after(35*time.Minute, func() { n.hangs = true })
		if status.GetLast().GetNumber() != 3 || status.GetTestingSince() == nil {
			t.Fatalf("the status is %v", status)
		}
		if last := n.orders[2]; !last.GetBeingRead() || !slices.Contains(last.GetKept(), n.list[0].GetSnapshot()) {
			t.Errorf("the backup may delete what the test reads: %v", last)
		}
	})
}

func TestFailedPauseIsNotRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := lead(t, map[string]string{volumespec.BackupLabel: "30 0 * * *"}, "db")
		last := n.after(2*time.Hour, func() { n.pauseFailure = "it would take too long" }).GetLast()
		if last.GetNumber() != 1 || last.GetError() != "it would take too long" {
			t.Errorf("the last attempt is %v", last)
		}
	})
}

func TestStalledBackupBlocksNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := lead(t, map[string]string{volumespec.BackupLabel: "30 0 * * *"}, "db")
		mount := func(c *api.ContainerSpec) {
			c.Mounts = []*api.Mount{{Type: api.Mount_VOLUME, Source: "slow", Target: "/d"}}
		}
		other := fixture.Service("slow", "slow", fixture.WithLabel(volumespec.BackupLabel, "29 0 * * *"), fixture.WithContainer(mount))
		if _, err := n.state.Update(t.Context(), func(tx *store.Tx) error { return errors.Join(tx.Create(other), oldslots.Put(tx, record("slow"))) }); err != nil {
			t.Fatal(err)
		}
		if status := n.after(32*time.Minute, func() { n.stalls = "slow" }); status.GetLast() != nil {
			t.Errorf("the backup has not waited for its turn: %v", status)
		}
		if status := n.after(5*time.Minute, nothing); status.GetGood() == nil {
			t.Errorf("the backup still waits: %v", status)
		}
	})
}
