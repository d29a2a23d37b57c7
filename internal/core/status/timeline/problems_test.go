package timeline_test

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/status/timeline"
	"github.com/skep-dev/skep/internal/core/task/lifecycle"
)

// observe lets time pass, and then evaluates problems.
func (w *world) observe(open *timeline.Problems, after time.Duration, problems ...*skepv1.Problem) {
	w.now = w.now.Add(after)
	for _, e := range open.Update(w.state, problems, w.now) {
		w.pending = append(w.pending, timeline.Entry{Event: e, Index: w.state.Index() + 1})
	}
}

func TestProblemsBeginAndEnd(t *testing.T) {
	w := newWorld(t)
	web := func(code, text string) *skepv1.Problem {
		return &skepv1.Problem{Code: code, Kind: "service", Severity: skepv1.Severity_SEVERITY_DOWN, Names: []string{"shop_web"}, Text: text}
	}
	open := timeline.OpenProblems(w.state)
	w.observe(open, 0, web(problemcode.TasksMissing, "service shop_web runs 0 of 1 tasks: blog_web has its port"))
	w.want("problem-began error: Problem began: service shop_web runs 0 of 1 tasks: blog_web has its port")

	// Neither another text, a short gap nor a new leader begins it again.
	w.observe(open, time.Minute, web(problemcode.CrashLoop, "service shop_web: crash loop"))
	w.observe(open, time.Minute)
	w.observe(open, 2*time.Second)
	open = timeline.OpenProblems(w.state)
	w.observe(open, 3*time.Second)
	w.observe(open, 10*time.Second)
	w.observe(open, 5*time.Second, web(problemcode.CrashLoop, "service shop_web: crash loop"))
	w.want()

	w.observe(open, 40*time.Second)
	w.observe(open, 5*time.Second)
	w.want("problem-ended error: Problem ended after 3m0s: service shop_web runs 0 of 1 tasks: blog_web has its port")
	if timeline.OpenProblems(w.state).Any() {
		t.Error("a new leader takes the problem for open")
	}

	for stack, want := range map[string][]string{
		"shop": {"problem-began error: Problem began: service shop_web (tasks-missing)"}, "other": nil,
	} {
		scoped := w.state.For(&scope.Visibility{Scope: users.ScopeIn(w.state, []string{stack})})
		if diff := cmp.Diff(want, describe(timeline.List(scoped, timeline.Query{Type: "problem-began"}))); diff != "" {
			t.Errorf("for a user of %s: %s", stack, diff)
		}
		if found := timeline.List(scoped, timeline.Query{Text: "blog_web"}); len(found) > 0 {
			t.Errorf("a user of %s can search the hidden text: %v", stack, found)
		}
	}
}

func TestServiceOutage(t *testing.T) {
	const outage = "service-outage error: Service shop_web lost its last running task with node n2"
	keep := func(*api.Task) {}
	down := func(codes ...reason.Code) func(*world) {
		return func(w *world) {
			edit(w, w.state.Node("n2"), func(n *api.Node) {
				n.Status.State = api.NodeStatus_DOWN
				reason.SetMessage(n.GetStatus(), "", reason.New(codes...))
			})
		}
	}
	back := func(w *world) {
		edit(w, w.state.Node("n2"), func(n *api.Node) { n.Status = &api.NodeStatus{State: api.NodeStatus_READY} })
	}
	reports := func(cause string) func(*world) {
		_, text := lifecycle.Exit{Code: 255, Error: cause}.Status()
		return func(w *world) { edit(w, w.state.Task("t1"), ends(api.TaskState_FAILED, text)) }
	}
	for name, c := range map[string]struct {
		steps []func(*world)
		want  []string
	}{
		"the node is lost":            {[]func(*world){down()}, []string{outage}},
		"it restarts at once":         {[]func(*world){reports(lifecycle.NodeRestarted)}, []string{outage}},
		"it is lost, and returns":     {[]func(*world){down(), reports(lifecycle.NodeRestarted)}, []string{outage}},
		"it is cut off twice":         {[]func(*world){down(), back, down()}, []string{outage, outage}},
		"it is cut off, then crashes": {[]func(*world){down(), back, reports(lifecycle.NodeRestarted)}, []string{outage, outage}},
		"it is shut down":             {steps: []func(*world){down(reason.ShutDown), reports(lifecycle.NodeShutDown)}},
		"another node has a replica":  {steps: []func(*world){func(w *world) { w.task("shop_web", "n1", keep) }, down()}},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.task("shop_web", "n2", keep)
			w.task("shop_web", "n2", keep)
			for _, step := range c.steps {
				step(w)
				w.flush()
				w.now = w.now.Add(2 * time.Hour)
			}
			if diff := cmp.Diff(c.want, describe(timeline.List(w.state, timeline.Query{Type: timeline.ServiceOutage}))); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestCARotation(t *testing.T) {
	w := newWorld(t)
	w.put(&api.Cluster{Id: "c", Spec: &api.ClusterSpec{Annotations: &api.Annotations{Name: "default"}}, RootCa: &api.RootCA{CaCert: []byte("1")}})
	for _, root := range []*api.RootCA{
		{CaCert: []byte("1"), RootRotation: &api.RootRotation{CaCert: []byte("2")}},
		{CaCert: []byte("1"), RootRotation: &api.RootRotation{CaCert: []byte("2")}, LastForcedRotation: 1},
		{CaCert: []byte("2")},
	} {
		edit(w, w.state.Cluster(), func(c *api.Cluster) { c.RootCa = root })
	}
	w.want("ca-rotation-started info: Rotation of the root CA started", "ca-rotation-completed info: Rotation of the root CA completed")
}
