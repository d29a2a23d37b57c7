package sampler_test

import (
	"context"
	"crypto/rand"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/sampler"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/routespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// rig is a sampler with the routing nodes a and b, and the service web, whose task t1 is on a.
type rig struct {
	*testing.T
	*sampler.Sampler

	state *replica.Memory

	mu      sync.Mutex
	answers map[string]*skepv1.UsageAnswer
	asked   int
}

func run(t *testing.T, test func(*rig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		task := fixture.Task("t1", "web", 1, api.TaskState_RUNNING, api.TaskState_RUNNING)
		task.NodeId = "a"
		objects := []model.Object{fixture.Cluster(), fixture.Service("web", "web", fixture.WithLabel(routes.Label, "web.test")), task}
		for _, id := range []string{"a", "b"} {
			n := fixture.Node(id, api.NodeRole_WORKER, api.NodeStatus_READY)
			n.Description.Engine = &api.EngineDescription{Labels: map[string]string{routespec.RouterLabel: "true"}}
			objects = append(objects, n)
		}
		r := &rig{T: t, state: fixture.NewState(t, objects...)}
		r.write(func(tx *store.Tx) error {
			return routes.Settings().Put(tx, rand.Reader, &skepv1.HTTPSSettings{Enabled: true})
		})
		r.Sampler = sampler.New(sampler.Config{State: r.state, Ask: r.ask})
		go r.Sampler.Run(t.Context())
		test(r)
	})
}

func (r *rig) ask(_ context.Context, nodeID string, _ *skepv1.UsageQuery) (*skepv1.UsageAnswer, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.asked++
	if r.answers[nodeID] == nil {
		return nil, errors.New("unreachable")
	}
	return r.answers[nodeID], nil
}

func (r *rig) write(f func(*store.Tx) error) {
	r.Helper()
	if _, err := r.state.Update(r.Context(), f); err != nil {
		r.Fatal(err)
	}
}

func (r *rig) edit(label, value string, state api.UpdateStatus_UpdateState) {
	r.write(func(tx *store.Tx) error {
		v := model.Clone(tx.Snapshot().Service("web"))
		v.Spec.Annotations.Labels[label], v.UpdateStatus = value, &api.UpdateStatus{State: state}
		return tx.Update(v)
	})
	<-r.Rounds()
}

func (r *rig) answer(a, b *skepv1.UsageAnswer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.answers = map[string]*skepv1.UsageAnswer{"a": a, "b": b}
}

func (r *rig) queries() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.asked
}

// usage returns an answer in which every request took a second.
func usage(clock, cpu float64, process string, requests, failures uint64) *skepv1.UsageAnswer {
	return &skepv1.UsageAnswer{Clock: clock, CpuSeconds: map[string]float64{"t1": cpu}, Routers: []*skepv1.RouterUsage{{
		Process: process, Services: []*skepv1.ServiceTraffic{{
			ServiceId: "web", Started: requests, RequestSeconds: float64(requests),
			Tasks: []*skepv1.TaskTraffic{{TaskId: "t1", Requests: requests, Failures: failures}},
		}},
	}}}
}

func TestSamples(t *testing.T) {
	run(t, func(r *rig) {
		r.answer(usage(100, 50, "p", 1000, 0), usage(7, 0, "p", 0, 0))
		r.edit(workload.ScaleLabel, "1..5, cpus=1, requests=1", api.UpdateStatus_COMPLETED)
		cpus := func(n float64) map[string]float64 { return map[string]float64{"t1": n} }
		for _, c := range []struct {
			name string
			a, b *skepv1.UsageAnswer
			want autoscale.Sample
		}{
			{
				"routers add up, and only a task's node measures it", usage(105, 52.5, "p", 1010, 0), usage(12, 99, "p", 5, 0),
				autoscale.Sample{CPUs: cpus(0.5), Requests: 3, Used: true, Routers: 2},
			},
			{"a silent node", usage(110, 52.5, "p", 1010, 0), nil, autoscale.Sample{CPUs: cpus(0), Routers: 1, Silent: 1}},
			{
				"a restarted daemon, and a gap", usage(1, 60, "p", 1010, 0), usage(22, 0, "p", 25, 0),
				autoscale.Sample{Requests: 2, Used: true, Routers: 1, Silent: 1},
			},
		} {
			r.answer(c.a, c.b)
			if diff := cmp.Diff(&c.want, (<-r.Rounds())["web"]); diff != "" {
				t.Errorf("%s: %s", c.name, diff)
			}
		}
	})
}

func TestTrafficOfCanaries(t *testing.T) {
	run(t, func(r *rig) {
		if time.Sleep(time.Hour); r.queries() > 0 {
			t.Fatal("nodes were asked although no service needs it")
		}
		r.answer(usage(1, 0, "p", 1000, 500), usage(1, 0, "p", 0, 0))
		r.edit(workload.CanaryLabel, "1", api.UpdateStatus_UPDATING)
		for _, c := range []struct {
			name               string
			a, b               *skepv1.UsageAnswer
			requests, failures uint64
		}{
			{"earlier requests do not count", usage(6, 0, "p", 1010, 501), usage(6, 0, "p", 5, 2), 15, 3},
			{"a new router process, and a silent node", usage(11, 0, "q", 2000, 600), nil, 2015, 603},
			{"a counter that restarted", usage(16, 0, "q", 1, 0), usage(16, 0, "p", 9, 2), 2020, 603},
		} {
			r.answer(c.a, c.b)
			<-r.Rounds()
			if requests, failures := r.Traffic("t1"); requests != c.requests || failures != c.failures {
				t.Errorf("%s: %d requests and %d failures, want %d and %d", c.name, requests, failures, c.requests, c.failures)
			}
		}
		r.edit(workload.CanaryLabel, "1", api.UpdateStatus_COMPLETED)
		asked := r.queries()
		time.Sleep(time.Hour)
		if requests, _ := r.Traffic("t1"); requests > 0 || r.queries() > asked {
			t.Errorf("after the update, %d requests are remembered and %d queries were sent", requests, r.queries()-asked)
		}
	})
}
