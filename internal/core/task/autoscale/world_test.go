package autoscale_test

import (
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
)

// world is one service under a load that its ready tasks share evenly. New tasks are ready by the next sample.
type world struct {
	service *api.Service
	plan    autoscale.Plan
	elapsed time.Duration

	cpus, requests float64
	// pending and unmeasured count tasks, and silent counts routers, of which there are two.
	pending, unmeasured, silent int
}

func specOf(label string, replicas uint64) *api.ServiceSpec {
	spec := &api.ServiceSpec{
		Annotations: &api.Annotations{Name: "web"}, Mode: &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: replicas}},
	}
	if label != "" {
		spec.Annotations.Labels = map[string]string{workload.ScaleLabel: label}
	}
	return spec
}

func newWorld(label string, replicas uint64) *world {
	return &world{service: &api.Service{Spec: specOf(label, replicas)}}
}

func (w *world) replicas() uint64 { return w.service.GetSpec().GetReplicated().GetReplicas() }

func (w *world) newLeader() { w.plan = autoscale.Plan{} }

// step takes one sample and applies the decision.
func (w *world) step() {
	w.elapsed += autoscale.Every
	sample := autoscale.Sample{CPUs: map[string]float64{}, Routers: 2 - w.silent, Silent: w.silent}
	sample.Requests = w.requests * float64(sample.Routers) / 2
	sample.Used = sample.Requests > 0
	var tasks []*api.Task
	ready := int(w.replicas()) - w.pending
	for i := range int(w.replicas()) {
		t := &api.Task{Id: fmt.Sprint(i), DesiredState: api.TaskState_RUNNING, Status: &api.TaskStatus{State: api.TaskState_RUNNING}}
		if i >= ready {
			t.Status.State = api.TaskState_PENDING
		} else if i >= w.unmeasured {
			sample.CPUs[t.GetId()] = w.cpus / float64(ready)
		}
		tasks = append(tasks, t)
	}
	v := autoscale.View{Service: w.service, Tasks: slices.Values(tasks), Sample: sample, Memory: w.plan.Memory}
	w.plan = autoscale.Decide(v, time.Unix(1e9, 0).Add(w.elapsed))
	w.service.Spec = autoscale.WithReplicas(w.service.GetSpec(), w.plan.Replicas)
}
