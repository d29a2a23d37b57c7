package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/sim/slow"
)

// timeline returns the events that a manager has, oldest first, each as its type, text and count.
func (m *machine) timeline() (events []string, err error) {
	var resp struct {
		Events []struct {
			Type, Text string
			Count      int
		}
	}
	err = m.call("GET", "/skep/v1/events", nil, &resp)
	for _, e := range slices.Backward(resp.Events) {
		events = append(events, fmt.Sprintf("%s: %s ×%d", e.Type, e.Text, e.Count))
	}
	return events, err
}

// The leader dies before it has written the event of a change. Its successor writes that event once, and the loss of the
// former leader. An idle swarm writes nothing, and the timeline can be read without a quorum.
func TestTimelineAcrossLeaders(t *testing.T) {
	slow.Skip(t)
	inWorld(t, 83, 4, func(w *world) {
		w.initSwarm(3)
		web := w.mustCreate(service("web", 4))
		w.await("it runs", time.Minute, w.converged)
		w.sleep(5 * time.Second)
		first := w.leader()
		others := slices.DeleteFunc(slices.Clone(w.machines[:3]), func(m *machine) bool { return m == first })
		if err := w.update(web, func(s *swarm.ServiceSpec) { *s.Mode.Replicated.Replicas = 5 }); err != nil {
			t.Fatal(err)
		}
		w.sleep(300 * time.Millisecond)
		if events, _ := first.timeline(); strings.Contains(strings.Join(events, "\n"), "scaled") {
			t.Fatalf("the event is already written, so the test shows nothing: %q", events)
		}
		first.powerOff()
		w.sleep(2 * time.Minute)

		events, err := others[0].timeline()
		rest := events
		for _, want := range []string{
			"Service web created ×1", "Service web scaled from 4 to 5 ×1", " became the leader ×1", " stopped responding ×1", "tasks-rescheduled",
		} {
			has := func(e string) bool { return strings.Contains(e, want) }
			i := slices.IndexFunc(rest, has)
			if i < 0 || slices.ContainsFunc(rest[i+1:], has) {
				t.Fatalf("want %q once and in order (%v):\n%s", want, err, strings.Join(events, "\n"))
			}
			rest = rest[i+1:]
		}

		var before, after struct {
			Index string `json:"raft_index"`
		}
		others[0].must("GET", "/skep/v1/overview", nil, &before)
		w.sleep(time.Minute)
		others[0].must("GET", "/skep/v1/overview", nil, &after)
		if before != after || before.Index == "" {
			t.Errorf("the raft index of the idle swarm went from %v to %v", before, after)
		}

		others[1].halt()
		w.sleep(10 * time.Second)
		if alone, err := others[0].timeline(); err != nil || len(alone) < len(events) {
			t.Errorf("without a quorum: %q, %v", alone, err)
		}
		first.start()
		others[1].start()
		w.sleep(time.Minute)
		events, err = first.timeline()
		if all := strings.Join(events, "\n"); !strings.Contains(all, "node-back") || !strings.Contains(all, "Service web created ×1") {
			t.Errorf("after the restarts (%v):\n%s", err, all)
		}
	})
}
