package health_test

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/stackname"
)

// The service web is released at second 1000, and crashes from second 1101 on. The service db has a task on n2.
func TestOtherCausesClearRelease(t *testing.T) {
	dbTask := func(w *world, second int, id string) {
		w.put(second, &api.Task{
			Id: id, ServiceId: "db", Slot: 1, NodeId: "n2", Spec: w.state.Service("db").GetSpec().GetTask(), DesiredState: running,
			Status: &api.TaskStatus{State: running, Timestamp: timestamppb.New(at(second))},
		})
	}
	loseNode := func(w *world) { w.node(1100, "n2", inState(api.NodeStatus_DOWN)) }
	failOver := func(w *world) {
		w.set(1100, "db1", shutdown, api.TaskState_ORPHANED, "")
		dbTask(w, 1150, "db2")
	}
	for name, c := range map[string]struct {
		dbStack string
		story   func(*world)
		now     int
		blamed  bool
	}{
		"db runs":                       {"shop", func(*world) {}, 1160, true},
		"db has lost its node":          {"shop", loseNode, 1160, false},
		"the db of another stack has":   {"blog", loseNode, 1160, true},
		"db has just been restored":     {"shop", failOver, 1160, false},
		"db has crashed since":          {"shop", func(w *world) { w.set(1120, "db1", shutdown, failed, "exit"); dbTask(w, 1125, "db2") }, 1160, true},
		"db has been back for a while":  {"shop", failOver, 1500, true},
		"db has crashed, and stays off": {"shop", func(w *world) { w.set(1095, "db1", shutdown, failed, "task: non-zero exit (1)") }, 1160, false},
		"db has been off for a day":     {"shop", func(w *world) { w.set(-86400, "db1", shutdown, failed, "task: non-zero exit (1)") }, 1160, true},
		"the node of web has a full disk": {"shop", func(w *world) {
			w.node(1100, "n1", func(n *api.Node) { nodespec.SetStartFault(n.GetDescription(), "its disk is full") })
		}, 1160, false},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, func(s *api.ServiceSpec) { s.Annotations.Labels = map[string]string{stackname.Label: "shop"} })
			db := model.Clone(w.state.Service("s").GetSpec())
			db.Annotations = &api.Annotations{Name: "db", Labels: map[string]string{stackname.Label: c.dbStack}}
			w.put(0, &api.Service{Id: "db", Spec: db})
			dbTask(w, 1, "db1")
			w.add(1, 1, "n1", running, running)
			w.deploy(1000, func(s *api.ServiceSpec) { s.GetTask().GetContainer().Image = "web:2" })
			w.crash(1101)
			c.story(w)
			for _, p := range evaluate(t, w.input(c.now), at(c.now)).GetDetails() {
				if slices.Equal(p.GetNames(), []string{"web"}) {
					if blamed := p.GetChange() != nil; blamed != c.blamed {
						t.Errorf("%s: the release is blamed: %t, want %t", p.GetText(), blamed, c.blamed)
					}
					return
				}
			}
			t.Error("web has no problem")
		})
	}
}
