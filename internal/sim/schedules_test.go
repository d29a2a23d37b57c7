package sim

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/sim/slow"
)

// runLog collects the runs of a scheduled job.
type runLog struct {
	w     *world
	id    string
	due   map[uint64]time.Time
	tasks map[uint64]string
}

func (w *world) schedule(name, schedule string) *runLog {
	spec := service(name, 0, "exit 0 after 2s")
	spec.Mode = swarm.ServiceMode{ReplicatedJob: &swarm.ReplicatedJob{MaxConcurrent: new(uint64), TotalCompletions: new(uint64)}}
	spec.Labels = map[string]string{workload.ScheduleLabel: schedule}
	return &runLog{w: w, id: w.mustCreate(spec), due: map[uint64]time.Time{}, tasks: map[uint64]string{}}
}

// read adds the recent runs, checks that no due time has started twice, and returns the number of runs.
func (l *runLog) read() int {
	l.w.t.Helper()
	var list skepv1.ListRunsResponse
	l.w.await("the runs are listed", time.Minute, func() error {
		var body json.RawMessage
		if err := l.w.any("GET", "/skep/v1/services/"+l.id+"/runs", nil, &body); err != nil {
			return err
		}
		return protojson.Unmarshal(body, &list)
	})
	for _, run := range list.GetRuns() {
		n, due := run.GetNumber(), run.GetDue().AsTime()
		if known, ok := l.due[n]; ok && !known.Equal(due) {
			l.w.t.Fatalf("run %d was due at %v, and now at %v", n, known, due)
		}
		l.due[n] = due
		for _, task := range run.GetTasks() {
			if known := l.tasks[n]; known != "" && known != task.GetId() {
				l.w.t.Fatalf("run %d has the tasks %s and %s", n, known, task.GetId())
			}
			l.tasks[n] = task.GetId()
		}
	}
	var last time.Time
	for _, n := range slices.Sorted(maps.Keys(l.due)) {
		if !l.due[n].After(last) {
			l.w.t.Fatalf("run %d was due at %v, and the one before at %v", n, l.due[n], last)
		}
		last = l.due[n]
	}
	return len(l.due)
}

func (l *runLog) awaitMore(what string, limit time.Duration) {
	l.w.t.Helper()
	before := l.read()
	l.w.await(what, limit, func() error {
		if l.read() < before+2 {
			return fmt.Errorf("there are still %d runs", len(l.due))
		}
		return nil
	})
}

// TestSchedulesAcrossLeaders kills the leader around due times, also while the job is rolled back. Every due time starts
// exactly once.
func TestSchedulesAcrossLeaders(t *testing.T) {
	slow.Skip(t)
	inWorld(t, 71, 3, func(w *world) {
		w.initSwarm(3)
		const period = 30 * time.Second
		l := w.schedule("report", "*/30 * * * * *")
		for round, offset := range []time.Duration{-time.Second, 0, time.Millisecond, 3 * time.Millisecond, 20 * time.Millisecond, time.Second} {
			if err := w.update(l.id, func(s *swarm.ServiceSpec) { s.TaskTemplate.ContainerSpec.Env = []string{fmt.Sprint("V=", round)} }); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Until(time.Now().Add(period + 2*time.Second).Truncate(period).Add(offset)))
			if round%2 == 1 {
				w.leader().must("POST", "/skep/v1/services/"+l.id+"/return", nil, nil)
			}
			w.nextLeader()
			l.read()
		}
		l.awaitMore("the schedule continues", 3*period)
		for n := uint64(2); n <= uint64(len(l.due)); n++ {
			if gap := l.due[n].Sub(l.due[n-1]); gap != period {
				t.Errorf("run %d was due %v after the one before, want %v", n, gap, period)
			}
		}
	})
}

// TestSchedulesByWrongClocks checks that no due time starts twice while clocks jump and leaders change, that a leader
// with a wrong clock says so, and that the schedule recovers.
func TestSchedulesByWrongClocks(t *testing.T) {
	slow.Skip(t)
	inWorld(t, 72, 3, func(w *world) {
		w.foundLongAgo(3)
		l := w.schedule("report", "*/20 * * * * *")
		l.awaitMore("it runs", time.Minute)

		wrong := w.leader()
		wrong.clock.off.Store(int64(5 * time.Hour))
		before := l.read()
		w.await("status reports the clock", time.Minute, func() error {
			var body json.RawMessage
			if err := w.any("GET", "/skep/v1/overview", nil, &body); err != nil || strings.Contains(string(body), "schedule-clock") {
				return err
			}
			return fmt.Errorf("status is %s", body)
		})
		w.sleep(time.Minute)
		if n := l.read(); n != before {
			t.Errorf("a leader with a wrong clock started %d runs", n-before)
		}
		w.nextLeader()
		wrong.clock.off.Store(0)
		l.awaitMore("the next leader continues", 90*time.Second)

		for _, most := range []time.Duration{5 * time.Second, 50 * time.Second, 3 * time.Minute} {
			w.wrongClocks(most)
			for range 3 {
				w.sleep(25 * time.Second)
				w.nextLeader()
				l.read()
			}
		}
		w.wrongClocks(0)
		l.awaitMore("it recovers", 5*time.Minute)

		for _, m := range w.machines {
			m.clock.off.Store(int64(-2 * time.Minute))
		}
		l.awaitMore("it continues after the clocks were set back", 4*time.Minute)
	})
}
