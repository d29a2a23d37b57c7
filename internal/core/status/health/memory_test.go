package health_test

import (
	"crypto/rand"
	"errors"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/status/timeline"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
)

func TestNodeOutOfMemoryClearsRelease(t *testing.T) {
	for _, ofNode := range []bool{false, true} {
		for _, survives := range []bool{false, true} {
			w := newWorld(t, nil)
			w.add(1, 1, "n1", running, running)
			w.deploy(1000, func(s *api.ServiceSpec) { s.GetTask().GetContainer().Image = "web:2" })
			x := lifecycle.Exit{Code: 137, OOMKilled: true, MemoryLimit: 1 << 30, NodeOutOfMemory: ofNode}
			if ofNode {
				x.MemoryHolders = []*skepv1.MemoryHolder{{ServiceId: "hidden", Bytes: 2 << 20}, {ServiceId: "s", Bytes: 1 << 20}}
			}
			w.kill(1101, x, survives)
			p := evaluate(t, w.input(1160), at(1160)).GetDetails()[0]
			if blamed := p.GetChange() != nil; blamed == ofNode || strings.Contains(p.GetText(), "held by web (1MiB)") != ofNode {
				t.Errorf("%s: the release is blamed: %t", p.GetText(), blamed)
			}
		}
	}
}

// kill lets the tasks of web crash for lack of memory, or one of them survive the loss of a process.
func (w *world) kill(second int, x lifecycle.Exit, survives bool) {
	if survives {
		w.set(second, "t1", shutdown, shutdown, "")
		w.report(second, "n1", &skepv1.NodeReport{Tasks: []*skepv1.TaskFault{{
			TaskId: w.add(second, 1, "n1", running, running), Kind: skepv1.TaskFault_KIND_OUT_OF_MEMORY, Since: timestamppb.New(at(second)),
			Detail: lifecycle.OutOfMemory(x.MemoryLimit, x.NodeOutOfMemory), MemoryHolders: x.MemoryHolders, NodeOutOfMemory: x.NodeOutOfMemory,
		}}})
		return
	}
	w.crash(second)
	for _, t := range slices.Collect(w.state.TasksByService("s")) {
		t = model.Clone(t)
		if t.GetStatus().GetState() == failed {
			_, text := x.Status()
			reason.SetError(t.GetStatus(), text, x.Reason())
			w.put(second+30, t)
		}
	}
}

func TestPauseByNodeOutOfMemoryAdvisesNoRollback(t *testing.T) {
	w := newWorld(t, nil)
	w.add(1, 1, "n1", running, running)
	w.update(100, "web:2", api.UpdateStatus_UPDATING)
	id := w.add(101, 1, "n1", running, starting)
	w.set(102, id, shutdown, failed, "")
	x, task := lifecycle.Exit{Code: 137, OOMKilled: true, NodeOutOfMemory: true}, model.Clone(w.state.Task(id))
	_, end := x.Status()
	reason.SetError(task.GetStatus(), end, x.Reason())
	w.put(102, task)
	w.fail(102, id, false)
	text := strings.Join(evaluate(t, w.input(160), at(160)).GetProblems(), "\n")
	if !strings.Contains(text, "free memory on the node, then run `skep resume web`") || strings.Contains(text, "rollback") {
		t.Error(text)
	}
}

func TestKillsAreNotedForADay(t *testing.T) {
	w := newWorld(t, nil)
	w.add(1, 1, "n1", running, running)
	tx := store.Begin(w.state, w.state.Index(), at(100))
	var err error
	for _, second := range []int{100, 4000} {
		err = errors.Join(err, timeline.Append(tx, rand.Reader, []timeline.Entry{{Index: 1000, Event: &skepv1.Event{
			Type: "task-failed", Level: timeline.Error, Service: "web", Count: 2, Time: timestamppb.New(at(second)),
			Text: "Task of web failed: " + lifecycle.OutOfMemory(1<<20, false), Shortage: &skepv1.MemoryShortage{Limit: 1 << 20},
		}}}, 0, "n1"))
	}
	if err != nil {
		t.Fatal(err)
	}
	w.state = tx.Commit(w.state.Index() + 1)
	const day = 86400
	for second, want := range map[int]string{5000: "service web: 4 tasks were", day + 200: "service web: 2 tasks were", day + 4001: ""} {
		got := ""
		for _, note := range evaluate(t, w.input(second), at(second)).GetNotes() {
			if note.GetCode() == problemcode.TaskOutOfMemory {
				got, _, _ = strings.Cut(note.GetText(), " killed")
			}
		}
		if got != want {
			t.Errorf("at second %d, the note begins with %q, want %q", second, got, want)
		}
	}
}
