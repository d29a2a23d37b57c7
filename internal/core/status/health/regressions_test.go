package health_test

import (
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/release/rollback"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/status/timeline"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// shop is a world whose service is in the stack shop, and has a first release that works.
type shop struct {
	*world

	releases uint64
	task     string
}

func newShop(t *testing.T) *shop {
	t.Helper()
	w := &shop{world: newWorld(t, func(s *api.ServiceSpec) { s.Annotations.Labels = map[string]string{stackname.Label: "shop"} })}
	w.release(5, true)
	return w
}

func (w *shop) write(second int, change func(*store.Tx) error) {
	w.Helper()
	tx := store.Begin(w.state, w.state.Index()+1, at(second))
	if err := change(tx); err != nil {
		w.Fatal(err)
	}
	w.state = tx.Commit(w.state.Index() + 1)
}

// release deploys a new image, whose task runs a second later. The deployment has its verdict after five seconds.
func (w *shop) release(second int, succeeds bool) *skepv1.DeploymentSummary {
	w.Helper()
	w.releases++
	isUnstable := func(s *api.Service) bool { return deployments.IsUnstable(w.state, s, at(second)) }
	w.deployAs(second, history.Author{Who: fmt.Sprint("user ", w.releases), IsUnstable: isUnstable}, func(s *api.ServiceSpec) {
		s.GetTask().GetContainer().Image = fmt.Sprint("app:", w.releases)
	})
	if w.task != "" {
		w.set(second, w.task, shutdown, shutdown, "")
	}
	w.task = w.add(second+1, 1, "n1", running, running)
	d := &skepv1.DeploymentSummary{
		Stack: "shop", Id: fmt.Sprint("d", w.releases), Who: "ci", State: deployments.Deployed, Revision: w.releases,
		Started: timestamppb.New(at(second - 1)), Ended: timestamppb.New(at(second + 5)),
	}
	if !succeeds {
		d.State = deployments.Failed
		w.crashOnce(second + 2)
	}
	w.write(second+5, func(tx *store.Tx) error {
		v := model.Clone(w.state.Service("s"))
		record := rollout.Of(w.state, v)
		if succeeds {
			rollout.Succeed(rollout.Current(record))
		}
		return errors.Join(rollout.Save(tx, v, record), deployments.PutSummary(tx, rand.Reader, d))
	})
	return d
}

func (w *shop) crashOnce(second int) {
	w.set(second, w.task, shutdown, failed, "task: non-zero exit (2); last log lines: : FATAL: out of connections")
	w.task = w.add(second+1, 1, "n1", running, running)
}

// mark stores the regression of a deployment as the leader does, and reports whether there is one.
func (w *shop) mark(second int, d *skepv1.DeploymentSummary, failing ...*skepv1.FailingRoute) bool {
	w.Helper()
	in := health.Input{State: w.state, Observed: &skepv1.Observations{FailingRoutes: failing}}
	if !deployments.NoteRegression(d, health.Regression(in, d, at(second))) {
		return false
	}
	w.write(second, func(tx *store.Tx) error { return deployments.PutSummary(tx, rand.Reader, d) })
	return true
}

func TestCrashAfterBadRelease(t *testing.T) {
	for name, mistake := range map[string]func(*shop){
		"none":               func(*shop) {},
		"failed":             func(w *shop) { w.release(1000, false) },
		"failed just before": func(w *shop) { w.release(1990, false) },
		"failed twice":       func(w *shop) { w.release(1980, false); w.release(1990, false) },
		"unstable just before": func(w *shop) {
			d := w.release(1950, true)
			w.crashOnce(1980)
			w.mark(1982, d)
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newShop(t)
			mistake(w)
			fix := w.release(2000, true)
			w.crashOnce(2030)
			if !w.mark(2032, fix) {
				t.Fatal("the crash is no regression")
			}
			w.want(2100, health.Degraded, "release-unstable: Deploy a fix, or run `skep rollback shop 1`")
			w.want(2100, health.Degraded, "release-unstable: FATAL: out of connections")

			w.crash(2110)
			for _, p := range evaluate(t, w.input(2120), at(2120)).GetDetails() {
				// Revision 1 of the service is from before the first release.
				if p.GetCode() != problemcode.ReleaseUnstable && p.GetChange().GetRollbackTo() != 2 {
					t.Errorf("%s has the change %v", p.GetText(), p.GetChange())
				}
			}
		})
	}
}

func TestCrashOfServiceThatFailedBefore(t *testing.T) {
	w := newShop(t)
	w.crashOnce(1990)
	d := w.release(2000, true)
	if w.crashOnce(2030); w.mark(2032, d) {
		t.Errorf("the deployment is blamed: %v", d.GetRegression())
	}
}

// TestRouteThatFailedBefore has a leader that first sees a route fail after a deployment.
func TestRouteThatFailedBefore(t *testing.T) {
	failing := []*skepv1.Problem{{Code: problemcode.RouteFailing, Kind: health.OfServices, Names: []string{"web"}}}
	for name, c := range map[string]struct {
		// problems are what the timeline is told, by time.
		problems map[int][]*skepv1.Problem
		isBlamed bool
	}{
		"worked":        {map[int][]*skepv1.Problem{2050: failing}, true},
		"failed":        {map[int][]*skepv1.Problem{1900: failing}, false},
		"had a gap":     {map[int][]*skepv1.Problem{1900: failing, 2010: nil, 2020: nil, 2050: failing}, false},
		"had recovered": {map[int][]*skepv1.Problem{1000: failing, 1100: nil, 1110: nil, 2050: failing}, true},
	} {
		w := newShop(t)
		d, open := w.release(2000, true), timeline.OpenProblems(w.state)
		for _, second := range slices.Sorted(maps.Keys(c.problems)) {
			w.write(second, func(tx *store.Tx) error {
				return timeline.Note(tx, rand.Reader, open.Update(w.state, c.problems[second], at(second)))
			})
		}
		route := &skepv1.FailingRoute{ServiceId: "s", Route: "shop.test", Responses: 20, Failures: 20, Since: timestamppb.New(at(2050))}
		if got := w.mark(2070, d, route); got != c.isBlamed {
			t.Errorf("%s: the regression is %v", name, d.GetRegression())
		}
	}
}

func TestHeadlineOfPausedUpdate(t *testing.T) {
	for message, want := range map[string]string{
		"update paused due to failure or early termination of task t0": "the new version fails",
		"update paused by ann": "the update is paused",
	} {
		w := newShop(t)
		v := model.Clone(w.state.Service("s"))
		v.UpdateStatus = &api.UpdateStatus{State: api.UpdateStatus_PAUSED, StartedAt: timestamppb.New(at(100)), Message: message}
		w.put(100, v)
		if got := w.want(200, health.Degraded, "update-paused: ").GetDetails()[0].GetHeadline(); got != want {
			t.Errorf("%s has the headline %q", message, got)
		}
	}
}

func TestUnstableReleaseStaysAProblem(t *testing.T) {
	for name, attempt := range map[string]func(*shop){
		"scaling": func(w *shop) {
			w.deployAs(1050, history.Author{Who: "ann"}, func(s *api.ServiceSpec) { s.GetReplicated().Replicas++ })
		},
		"a fix that is rolled back": func(w *shop) {
			w.release(1050, false)
			w.deployAs(1060, history.Author{Who: history.AutomaticRollback}, func(s *api.ServiceSpec) { s.GetTask().GetContainer().Image = "app:2" })
		},
	} {
		w := newShop(t)
		d := w.release(1000, true)
		w.crashOnce(1030)
		w.mark(1032, d)
		attempt(w)
		if !deployments.IsRegressed(w.state, d, at(1100)) {
			t.Errorf("%s has ended the problem", name)
		}
	}
}

func TestFixThatDoesNotFixARoute(t *testing.T) {
	w := newShop(t)
	route := &skepv1.FailingRoute{ServiceId: "s", Route: "shop.test", Responses: 20, Failures: 20, Since: timestamppb.New(at(1010))}
	if !w.mark(1040, w.release(1000, true), route) {
		t.Fatal("the first release is not blamed")
	}
	fix := w.release(1100, true)
	if w.mark(1106, fix, route) || !w.mark(1140, fix, route) {
		t.Fatalf("the regression of the fix is %v", fix.GetRegression())
	}
	if got := rollback.AdviseAfterRegression(w.state, fix).Command(); got != "skep rollback shop 1" {
		t.Errorf("the advice is %q", got)
	}
}

func TestLaterMigrationClearsTheRelease(t *testing.T) {
	for _, migrates := range []bool{false, true} {
		w := newShop(t)
		w.release(1000, true)
		if migrates {
			w.write(1020, func(tx *store.Tx) error {
				job := &api.Service{Id: "m", Spec: model.Clone(w.state.Service("s").GetSpec())}
				job.Spec.Annotations.Name, job.Spec.Mode = "migrate", &api.ServiceSpec_ReplicatedJob{ReplicatedJob: new(api.ReplicatedJob)}
				if err := tx.Create(job); err != nil {
					return err
				}
				return history.Record(tx, history.Author{Who: "ci"})
			})
		}
		w.crash(1030)
		isBlamed := slices.ContainsFunc(evaluate(t, w.input(1040), at(1040)).GetDetails(), func(p *skepv1.Problem) bool {
			return p.GetChange().GetService() == "web"
		})
		if isBlamed == migrates {
			t.Errorf("with a migration: %t, the release is blamed: %t", migrates, isBlamed)
		}
	}
}

// addSibling adds the service db, which has a volume, to the stack.
func (w *shop) addSibling(second int, by history.Author) {
	w.write(second, func(tx *store.Tx) error {
		db := &api.Service{Id: "db", Spec: model.Clone(w.state.Service("s").GetSpec())}
		db.Spec.Annotations.Name, db.Spec.GetReplicated().Replicas = "db", 0
		db.Spec.GetTask().GetContainer().Mounts = []*api.Mount{{Type: api.Mount_VOLUME, Source: "data", Target: "/data"}}
		return errors.Join(tx.Create(db), history.Record(tx, by))
	})
}

func TestCrashWhileDatabaseLacksItsData(t *testing.T) {
	for code, isBlamed := range map[string]bool{
		problemcode.VolumeWaiting: false, problemcode.VolumeNodeMissing: false, problemcode.VolumeLeftBehind: true,
	} {
		w := newShop(t)
		d, open := w.release(1000, true), timeline.OpenProblems(w.state)
		w.addSibling(1010, history.Author{Who: "ci"})
		note := func(second int, problems ...*skepv1.Problem) {
			w.write(second, func(tx *store.Tx) error {
				return timeline.Note(tx, rand.Reader, open.Update(w.state, problems, at(second)))
			})
		}
		note(1020, &skepv1.Problem{Code: code, Kind: health.OfServices, Names: []string{"db"}})
		w.crashOnce(1300)
		note(1310)
		note(1320)
		if got := w.mark(1330, d); got != isBlamed {
			t.Errorf("%s: the regression is %v", code, d.GetRegression())
		}
	}
}

func TestRouteRepairedByRollbackOfOneService(t *testing.T) {
	route := &skepv1.FailingRoute{ServiceId: "s", Route: "shop.test", Responses: 20, Failures: 20, Since: timestamppb.New(at(1010))}
	for _, c := range []struct{ isRollback, stillFails, isReported bool }{{true, false, false}, {true, true, true}, {false, false, true}} {
		w := newShop(t)
		w.mark(1040, w.release(1000, true), route)
		w.addSibling(1050, history.Author{Who: "ann", Restores: c.isRollback})
		in := w.input(1060)
		if c.stillFails {
			in.Observed.FailingRoutes = []*skepv1.FailingRoute{route}
		}
		isUnstable := func(p *skepv1.Problem) bool { return p.GetCode() == problemcode.ReleaseUnstable }
		if got := evaluate(t, in, at(1060)).GetDetails(); slices.ContainsFunc(got, isUnstable) != c.isReported {
			t.Errorf("%+v: %v", c, got)
		}
	}
}
