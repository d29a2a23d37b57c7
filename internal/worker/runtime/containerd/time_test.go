package containerd_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"go.etcd.io/bbolt"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/sim/slow"
)

// records opens the records of containers while the engine is stopped.
func (b *bench) records(t *testing.T, do func(records *bbolt.Bucket) error) {
	t.Helper()
	db, err := bbolt.Open(filepath.Join(b.cfg.Root, "containers.db"), 0o600, &bbolt.Options{Timeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	if err := db.Update(func(tx *bbolt.Tx) error { return do(tx.Bucket([]byte("containers"))) }); err != nil {
		t.Fatal(err)
	}
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}
	// whose copies would make the change look like damage
	if err := os.RemoveAll(filepath.Join(b.cfg.Root, "records/containers")); err != nil {
		t.Fatal(err)
	}
}

// edit changes the record of a container while the engine is stopped.
func (b *bench) edit(t *testing.T, id string, change func(record map[string]any)) {
	t.Helper()
	b.records(t, func(records *bbolt.Bucket) error {
		var record map[string]any
		if err := json.Unmarshal(records.Get([]byte(id)), &record); err != nil {
			return err
		}
		change(record)
		text, err := json.Marshal(record)
		if err != nil {
			return err
		}
		return records.Put([]byte(id), text)
	})
}

// A container whose exit time precedes its start, because the clock was set back, has still exited, with or without a
// running daemon. Its health checks still run.
func TestClockSetBack(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := newBench(t, nil).withBusybox(t)
	sick := &container.Config{Cmd: []string{"sleep", "1000"}, Healthcheck: &container.HealthConfig{
		Test: []string{"CMD", "false"}, Interval: 50 * time.Millisecond, StartPeriod: 500 * time.Millisecond,
		StartInterval: 50 * time.Millisecond, Retries: 1,
	}}
	watched, alone, ill := b.run(t, &container.Config{Cmd: []string{"sleep", "1000"}}, nil), b.run(t,
		&container.Config{Cmd: []string{"sleep", "1000"}}, nil), b.run(t, sick, nil)
	pid, other := b.state(t, watched).Pid, b.state(t, alone).Pid
	b.stop()
	for _, id := range []string{watched, alone, ill} {
		b.edit(t, id, func(r map[string]any) {
			r["Started"], r["Health"] = time.Now().Add(3*time.Hour), nil
		})
	}
	if err := unix.Kill(other, unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	until(t, "container ends", func() bool { return unix.Kill(other, 0) != nil })
	b.start(t)
	if code := b.wait(t, alone); code != 137 {
		t.Errorf("exit code of what ended meanwhile: %d", code)
	}
	if err := unix.Kill(pid, unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	if code := b.wait(t, watched); code != 137 {
		t.Errorf("exit code: %d", code)
	}
	until(t, "the health check fails", func() bool {
		h := b.state(t, ill).Health
		return h != nil && h.Status == container.Unhealthy
	})
}
