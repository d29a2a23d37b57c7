package health_test

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// deploy changes the service as the user ci, and records the revision.
func (w *world) deploy(second int, edit func(*api.ServiceSpec)) {
	w.Helper()
	w.deployAs(second, history.Author{Who: "ci"}, edit)
}

func (w *world) deployAs(second int, by history.Author, edit func(*api.ServiceSpec)) {
	w.Helper()
	v := model.Clone(w.state.Service("s"))
	record := rollout.Of(w.state, v)
	v.PreviousSpec, v.SpecVersion = model.Clone(v.GetSpec()), orch.NextSpecVersion(v)
	if edit(v.GetSpec()); orch.SameTemplate(v.GetPreviousSpec(), v.GetSpec()) {
		rollout.Amend(rollout.Current(record), v.GetSpecVersion().GetIndex())
	} else {
		rollout.Supersede(record, rollout.Start{Kind: rollout.Update, SpecVersion: v.GetSpecVersion().GetIndex()})
	}
	tx := store.Begin(w.state, w.state.Index()+1, at(second))
	for _, err := range []error{
		rollout.Save(tx, v, record), tx.Update(v), history.Record(tx, by),
	} {
		if err != nil {
			w.Fatal(err)
		}
	}
	w.state = tx.Commit(w.state.Index() + 1)
}

// crash replaces the tasks of slot 1 with three that crash, and one that waits.
func (w *world) crash(second int) {
	for t := range w.state.TasksByService("s") {
		if t.GetDesiredState() < shutdown {
			w.set(second, t.GetId(), shutdown, shutdown, "")
		}
	}
	for i := range 3 {
		w.set(second+2*i+2, w.add(second+2*i+1, 1, "n1", running, running), shutdown, failed, "task: non-zero exit (1)")
	}
	w.add(second+7, 1, "n1", ready, ready)
}

func TestChangeBehindProblem(t *testing.T) {
	image := func(name string) func(*api.ServiceSpec) {
		return func(s *api.ServiceSpec) { s.GetTask().GetContainer().Image = name }
	}
	scale := func(s *api.ServiceSpec) { s.GetReplicated().Replicas = 2 }
	unplaced := func(w *world, second int) {
		w.set(second, w.add(second, 2, "", running, pending), running, pending, "no suitable node")
	}
	pause := func(w *world, second int, message string) {
		v := model.Clone(w.state.Service("s"))
		v.UpdateStatus = &api.UpdateStatus{State: api.UpdateStatus_PAUSED, StartedAt: timestamppb.New(at(100)), Message: message}
		w.put(second, v)
	}
	const badImage = "revision 2 by ci, back to 1: image web:1 → web:2"
	for name, c := range map[string]struct {
		story func(w *world)
		want  string // "" for no change
	}{
		"crashes after a new image": {func(w *world) { w.deploy(100, image("web:2")); w.crash(101) }, badImage},
		"scaled in between":         {func(w *world) { w.deploy(100, image("web:2")); w.deploy(101, scale); w.crash(102) }, badImage},
		"a failed update, hours later": {func(w *world) {
			w.deploy(100, image("web:2"))
			pause(w, 105, "update paused due to failure or early termination of task t0")
			w.crash(9000)
		}, badImage},
		"a second bad image": {func(w *world) {
			w.deploy(100, image("web:2"))
			w.crash(101)
			w.deploy(120, image("web:3"))
			w.crash(121)
		}, "revision 3 by ci, back to 1: image web:2 → web:3"},
		"a new version of a config": {func(w *world) {
			config := func(id string) func(*api.ServiceSpec) {
				return func(s *api.ServiceSpec) {
					s.GetTask().GetContainer().Configs = []*api.ConfigReference{{ConfigId: id, ConfigName: "app"}}
				}
			}
			w.deploy(5, config("c1"))
			w.deploy(100, config("c2"))
			w.crash(101)
		}, "revision 3 by ci, back to 1: config app changed"}, // no task has run revision 2
		"more replicas than fit": {func(w *world) { w.deploy(100, scale); unplaced(w, 101) }, "revision 2 by ci, back to 1: replicas 1 → 2"},
		"an environment value": {func(w *world) {
			w.deploy(100, func(s *api.ServiceSpec) { s.GetTask().GetContainer().Env = []string{"KEY=honey"} })
			w.crash(101)
		}, "revision 2 by ci, back to 1: environment KEY added"},

		"never changed":         {story: func(w *world) { w.crash(101) }},
		"crashes after scaling": {story: func(w *world) { w.deploy(100, scale); w.crash(101) }},
		"ran for an hour":       {story: func(w *world) { w.deploy(100, image("web:2")); w.crash(3700) }},
		"crashed before":        {story: func(w *world) { w.crash(80); w.deploy(100, image("web:2")); w.crash(101) }},
		"paused by a user":      {story: func(w *world) { w.deploy(100, image("web:2")); pause(w, 101, "update paused by ann") }},
		"an image and no room":  {story: func(w *world) { w.deploy(5, scale); w.deploy(100, image("web:2")); unplaced(w, 101) }},
		"an unrelated label": {story: func(w *world) {
			w.deploy(100, func(s *api.ServiceSpec) { s.Annotations.Labels = map[string]string{"owner": "bee"} })
			w.crash(101)
		}},
		"a lost node": {story: func(w *world) {
			w.deploy(100, image("web:2"))
			w.node(101, "n1", inState(api.NodeStatus_DOWN))
		}},
		"back at what ran": {story: func(w *world) {
			w.deploy(100, image("web:2"))
			w.crash(101)
			w.deploy(120, image("web:1"))
			w.crash(121)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, nil)
			w.add(1, 1, "n1", running, running)
			c.story(w)
			problems := evaluate(w.T, w.input(9100), at(9100)).GetDetails()
			if len(problems) == 0 {
				t.Fatal("the story has no problem")
			}
			for _, p := range append(problems, problems[0].GetConsequences()...) {
				got := ""
				if change := p.GetChange(); change != nil {
					got = fmt.Sprintf("revision %d by %s, back to %d: %s",
						change.GetRevision(), change.GetWho(), change.GetRollbackTo(), strings.Join(change.GetChanges(), ", "))
				}
				if cause, _, _ := strings.Cut(p.GetText(), "; as a result, "); got != c.want || p.GetCause() != cause {
					t.Errorf("%s: the change is %q, want %q; the cause is %q", p.GetText(), got, c.want, p.GetCause())
				}
			}
		})
	}
}
