package proxy

import (
	"math"
	"net/http"
	"slices"
	"testing"
	"time"
)

func requestsTo(r *rig, taskID string) int64 {
	tasks := r.Tasks()
	return tasks[slices.IndexFunc(tasks, func(s TaskStats) bool { return s.TaskID == taskID })].Requests
}

func TestWeights(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		canary, a, b := r.task("canary", 1, echo), r.task("a", 2, echo), r.task("b", 3, echo)
		canary.Weight, a.Weight, b.Weight = 10, 95, 95
		r.route("web", Service{Tasks: []Task{canary, a, b}}, "web.test")
		c := r.client("192.0.2.1", 2)
		send := func(n int) {
			for range n {
				wantStatus(t, "request", get(c, "https://web.test/"), http.StatusOK)
			}
			time.Sleep(time.Millisecond)
		}
		send(400)
		first := requestsTo(r, "canary")
		if first < 18 || first > 22 {
			t.Errorf("a share of 5 %% got %d of 400 requests", first)
		}
		canary.Weight, a.Weight, b.Weight = 2, 0, 0
		r.route("web", Service{Tasks: []Task{canary, a, b}}, "web.test")
		send(200)
		if n := requestsTo(r, "canary") - first; n < 98 || n > 102 {
			t.Errorf("after a change of weights, which keeps the counters, a share of 50 %% got %d of 200 requests", n)
		}
		dead := taskAt("dead", 9)
		dead.Weight = 1000
		r.route("web", Service{Tasks: []Task{a, dead}}, "web.test")
		send(20)
	})
}

func TestOnDemand(t *testing.T) {
	run(t, func(t *testing.T, r *rig) {
		r.route("web", Service{OnDemand: true}, "web.test")
		response := async(func() result { return get(r.client("192.0.2.1", 2), "https://web.test/") })
		<-r.Changed()
		if got := r.Report().Awaited; !slices.Equal(got, []string{"web"}) {
			t.Errorf("awaited: %q", got)
		}
		time.Sleep(3 * holdTimeout)
		if s := r.Services()["web"]; s.Started != 1 || s.InFlight != 1 || math.Abs(s.RequestSeconds-30) > 0.01 {
			t.Errorf("a request that was held for 30 s counts as %+v", s)
		}
		r.route("web", Service{OnDemand: true, Tasks: []Task{r.task("a", 1, echo)}}, "web.test")
		wantStatus(t, "held request", <-response, http.StatusOK)
		if got := r.Report().Awaited; got != nil {
			t.Errorf("awaited: %q", got)
		}
	})
}
