package agent

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/sim/slow"
)

// someKeys are the keys of a task database, in memory.
type someKeys struct {
	keys   [][]byte
	forgot bool
}

func (k *someKeys) TaskKeys() ([][]byte, error) { return k.keys, nil }

func (k *someKeys) ForgetOldTaskKey() error {
	k.keys, k.forgot = k.keys[:1], true
	return nil
}

// The database holds no plaintext, including data from before it had a key, and is re-encrypted with a new key when it
// is opened.
func TestSealedDatabase(t *testing.T) {
	dir := t.TempDir()
	task := &api.Task{
		Id: "t1", Annotations: &api.Annotations{Name: "canary-name", Labels: map[string]string{"canary-label": "x"}},
		Status: &api.TaskStatus{State: api.TaskState_RUNNING, Message: "canary-status"},
	}
	key := func(b byte) []byte { return bytes.Repeat([]byte{b}, 32) }
	use := func(keys Keys, f func(*database)) {
		t.Helper()
		d, err := openDatabase(dir, keys)
		if err != nil {
			t.Fatal(err)
		}
		defer func() {
			if err := d.close(); err != nil {
				t.Fatal(err)
			}
		}()
		f(d)
	}
	wantTask := func(d *database) {
		t.Helper()
		tasks, broken := d.load()
		if len(tasks) != 1 || len(broken) > 0 || !proto.Equal(tasks[0], task) {
			t.Errorf("tasks %v, broken %v", tasks, broken)
		}
	}
	use(&someKeys{keys: [][]byte{key(1)}}, func(d *database) {
		if err := d.put(task); err != nil {
			t.Fatal(err)
		}
		wantTask(d)
		task.Status.Message = "canary-status-2"
		if err := d.putStatus("t1", task.GetStatus()); err != nil {
			t.Fatal(err)
		}
		wantTask(d)
	})
	if data, err := os.ReadFile(filepath.Join(dir, "tasks.db")); err != nil || bytes.Contains(data, []byte("canary")) {
		t.Errorf("the database can be read, %v", err)
	}
	rotated := &someKeys{keys: [][]byte{key(2), key(1)}}
	use(rotated, wantTask)
	if !rotated.forgot {
		t.Error("the old key is kept")
	}
	use(&someKeys{keys: [][]byte{key(2)}}, wantTask)
	use(&someKeys{keys: [][]byte{key(3)}}, func(d *database) {
		if tasks, broken := d.load(); len(tasks) != 0 || len(broken) != 1 {
			t.Errorf("with a wrong key: tasks %v, broken %v", tasks, broken)
		}
	})
	// Unencrypted records left by Docker Engine are read and sealed.
	if err := os.Remove(filepath.Join(dir, "tasks.db")); err != nil {
		t.Fatal(err)
	}
	use(nil, func(d *database) {
		if err := d.put(task); err != nil {
			t.Fatal(err)
		}
	})
	use(&someKeys{keys: [][]byte{key(1)}}, wantTask)
	if data, err := os.ReadFile(filepath.Join(dir, "tasks.db")); err != nil || bytes.Contains(data, []byte("canary")) {
		t.Errorf("the database still holds what was in the clear, %v", err)
	}
	use(&someKeys{keys: [][]byte{key(1)}}, wantTask)
}

// fullDisk makes a number of writes to a task database fail.
type fullDisk struct {
	someKeys

	failures atomic.Int32
}

func (k *fullDisk) TaskKeys() ([][]byte, error) {
	if k.failures.Add(-1) >= 0 {
		return nil, syscall.ENOSPC
	}
	return k.keys, nil
}

// A task that cannot be stored must not stay assigned for good: it is rejected, or starts once it has been stored.
func TestAssignmentOnAFullDisk(t *testing.T) {
	inBubble(t, func(r *rig) {
		disk := &fullDisk{someKeys: someKeys{keys: [][]byte{make([]byte, 32)}}}
		db := r.agent.worker.db
		db.keys = disk
		disk.failures.Store(1000)
		r.assign(task("t1", api.TaskState_RUNNING))
		r.want("t1", api.TaskState_REJECTED, 0, 0)
		if err := r.m.err("t1"); !strings.Contains(err, "no space left on device") {
			r.Errorf("the task's error is %q", err)
		}
		disk.failures.Store(1)
		r.assign(task("t2", api.TaskState_RUNNING))
		r.want("t2", api.TaskState_RUNNING, 1, 1)
		if tasks, broken := db.load(); len(tasks) != 1 || tasks[0].GetStatus().GetState() != api.TaskState_RUNNING {
			r.Errorf("the database has %v, %v; want the running task", tasks, broken)
		}
	})
}

// A damaged database must not panic the daemon. It is set aside, and any record that is recovered is unchanged.
func TestDamagedDatabase(t *testing.T) {
	slow.Skip(t)
	whole := t.TempDir()
	keys := &someKeys{keys: [][]byte{bytes.Repeat([]byte{1}, 32)}}
	d, err := openDatabase(whole, keys)
	if err != nil {
		t.Fatal(err)
	}
	want := map[string]*api.Task{}
	for i := range 50 {
		task := &api.Task{
			Id: fmt.Sprintf("task%02d", i), ServiceId: strings.Repeat("s", 20*i), Status: &api.TaskStatus{State: api.TaskState_RUNNING},
		}
		want[task.GetId()] = task
		if err := d.put(task); err != nil {
			t.Fatal(err)
		}
	}
	if err := d.close(); err != nil {
		t.Fatal(err)
	}
	good, err := os.ReadFile(filepath.Join(whole, "tasks.db"))
	if err != nil {
		t.Fatal(err)
	}
	damages := map[string][]byte{
		"emptied": {}, "cut in half": good[:len(good)/2], "cut to a page": good[:4096], "zeros": make([]byte, len(good)),
	}
	for page := 0; page < len(good); page += 4096 {
		for _, at := range []int{10, 17, 24} { // the header of a page and what follows it
			flipped := bytes.Clone(good)
			flipped[page+at] ^= 4
			damages[fmt.Sprintf("bit in byte %d", page+at)] = flipped
		}
	}
	lost := 0
	for name, data := range damages {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "tasks.db"), data, 0o600); err != nil {
			t.Fatal(err)
		}
		d, err := openDatabase(dir, keys)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		tasks, broken := d.load()
		for _, task := range tasks {
			if !proto.Equal(task, want[task.GetId()]) {
				t.Errorf("%s: task %s came back as another", name, task.GetId())
			}
		}
		if d.lost != nil {
			lost++
			if kept, err := os.ReadFile(filepath.Join(dir, "tasks.db.damaged")); err != nil || !bytes.Equal(kept, data) || len(broken) == 0 {
				t.Errorf("%s: the damaged file is not kept, or nothing is said of it: %v, %v", name, err, broken)
			}
		}
		if err := errors.Join(d.put(want["task07"]), d.close()); err != nil {
			t.Errorf("%s: cannot be written to: %v", name, err)
		}
	}
	if lost < 4 {
		t.Errorf("only %d of %d damages were found", lost, len(damages))
	}
}
