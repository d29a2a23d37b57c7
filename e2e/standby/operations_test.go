package standby

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// addBackups adds a backup target, and a schedule for a service that is not due during a test.
func (r *rig) addBackups(t *testing.T, service string) {
	t.Helper()
	r.must(t, "volume target add nas "+t.TempDir()+" -o "+filepath.Join(t.TempDir(), "key"))
	r.update(t, service, "--label-add", fmt.Sprintf("skep.backup=0 3 1 %d *", (time.Now().Month()+5)%12+1))
}

func (r *rig) update(t *testing.T, service string, flags ...string) {
	t.Helper()
	r.Docker(t, r.manager, append([]string{"service", "update", "-d", "--no-resolve-image", service}, flags...)...)
}

// listenFor adds a target for notifications on m1. The result fails until that has received a text.
func (r *rig) listenFor(t *testing.T, text string) func() error {
	t.Helper()
	listener, err := harness.ListenIn(t.Context(), r.Node(t, "m1").PID, "127.0.0.1:8099")
	if err != nil {
		t.Fatal(err)
	}
	var received atomic.Bool
	server := &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(_ http.ResponseWriter, q *http.Request) {
		if body, _ := io.ReadAll(q.Body); strings.Contains(string(body), text) {
			received.Store(true)
		}
	})}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })
	r.must(t, "notify add ops http://127.0.0.1:8099/")
	return func() error {
		if !received.Load() {
			return errors.New("no notification has " + text)
		}
		return nil
	}
}

// TestStandbyBesideOperations checks that the writer loses nothing and the rounds resume, whatever else happens.
func TestStandbyBesideOperations(t *testing.T) {
	const db = "sqlite"
	r := newRig(t, 1, 3)
	r.create(t, db, "-l skep.move=true -l skep.fence=true --update-monitor 100ms --rollback-monitor 100ms")
	r.wantWrites(t, db, time.Time{})
	r.setOtherWorkers(t, "active")
	source, standby := "w1", r.wantStandby(t, db, time.Now()).GetHostname()
	step := func(name string, do func()) {
		t.Log(name)
		do()
		runs := r.wantWrites(t, db, time.Now())
		for i, earlier := range runs[:len(runs)-1] {
			if want := earlier.found + len(earlier.acks); runs[i+1].found < want {
				t.Fatalf("a task has found %d of %d rows", runs[i+1].found, want)
			}
		}
		standby, source = r.wantStandby(t, db, time.Now()).GetHostname(), r.WantRunning(t, "m1", db, 1, time.Minute)[0].Node
		r.WantProblem(t, "m1", time.Minute)
	}
	step("execs", func() {
		for end := time.Now().Add(12 * time.Second); time.Now().Before(end); {
			r.must(t, "exec "+db+" true")
		}
	})
	step("backups", func() {
		r.addBackups(t, db)
		for range 3 {
			r.must(t, "volume backup "+db)
		}
	})
	step("a release", func() { r.update(t, db, "--env-add", "RELEASE=2") })
	step("a rollback", func() { r.Docker(t, "m1", "service", "rollback", "-d", db) })
	step("a daemon restart", func() { r.Dev(t, "kill", source); r.Dev(t, "start", source) })
	step("a short outage", func() {
		r.Dev(t, "cut", source)
		time.Sleep(10 * time.Second)
		r.Dev(t, "heal", source)
	})
	step("a move to the standby's node", func() { r.must(t, "volume move "+db+" --to "+standby) })
	drained := source
	step("a drain", func() { r.must(t, "drain "+drained) })
	lost := standby
	step("the loss of the standby's node", func() {
		notified := r.listenFor(t, "standby-stale")
		r.Dev(t, "kill", lost, "--containers")
		r.WantProblem(t, "m1", 2*time.Minute, "has not been updated since", "no other node is suitable")
		harness.Eventually(t, 2*time.Minute, "the notification arrives", notified)
		r.must(t, "drain --undo "+drained)
		r.wantStandby(t, db, time.Now())
		r.Dev(t, "start", lost)
	})

	t.Log("a fenced writer that is cut off")
	r.Dev(t, "cut", source)
	r.WantProblem(t, "m1", time.Minute, "--node-is-off")
	if out, err := r.Skep(t, "m1", "volume", "failover", db); err == nil || !strings.Contains(out+err.Error(), "may still run") {
		t.Fatal(harness.Unexpected(out, err))
	}
	r.WantProblem(t, "m1", 2*time.Minute, "`skep volume failover "+db+".1`")
	r.failOver(t, db, "")

	t.Log("the return to the old data")
	runs := r.runs(t, db)
	old := runs[len(runs)-2]
	r.Dev(t, "heal", source)
	r.WantReady(t, "m1", source)
	r.must(t, "volume assign "+db+" "+source)
	harness.Eventually(t, time.Minute, "the writer starts on its old rows", func() error {
		if now := r.runs(t, db); len(now) == len(runs) || now[len(runs)].found < old.found+len(old.acks) {
			return fmt.Errorf("its last task has found %d rows", now[len(now)-1].found)
		}
		return nil
	})
}
