package autoscaler_test

import (
	"crypto/rand"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/autoscaler"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/sampler"
	"github.com/skep-dev/skep/internal/core/access/quotas"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/routespec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// rig is an autoscaler with the routing node "router", the other node "worker", and the service shop_web.
type rig struct {
	*testing.T

	scaler *autoscaler.Autoscaler
	rounds chan sampler.Round
	ops    *ops.Ops
	state  *replica.Memory
	id     string
}

func spec(image, label string) *api.ServiceSpec {
	s := fixture.ShopService("shop_web", image, 1)
	s.Annotations.Labels[workload.ScaleLabel], s.Annotations.Labels[routes.Label] = label, "web.test"
	s.Task.Networks = []*api.NetworkAttachmentConfig{{Target: "net"}}
	return s
}

func run(t *testing.T, label string, test func(*rig)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		router := fixture.Node("router", api.NodeRole_WORKER, api.NodeStatus_READY)
		router.Description.Engine = &api.EngineDescription{Labels: map[string]string{routespec.RouterLabel: "true"}}
		r := &rig{T: t, rounds: make(chan sampler.Round)}
		r.ops, r.state = fixture.NewOps(t, nil, fixture.Cluster(), fixture.Overlay("net", "net"), router,
			fixture.Node("worker", api.NodeRole_WORKER, api.NodeStatus_READY))
		r.write(func(tx *store.Tx) error {
			return routes.Settings().Put(tx, rand.Reader, &skepv1.HTTPSSettings{Enabled: true, HttpPort: 80, HttpsPort: 443})
		})
		made, err := r.ops.CreateService(t.Context(), &api.CreateServiceRequest{Spec: spec("web:1", label)})
		if err != nil {
			t.Fatal(err)
		}
		r.id = made.GetService().GetId()
		task := fixture.Task("t1", r.id, 1, api.TaskState_RUNNING, api.TaskState_RUNNING)
		task.NodeId = "worker"
		r.write(func(tx *store.Tx) error { return tx.Create(task) })
		r.scaler = autoscaler.New(autoscaler.Config{State: r.state, Rounds: r.rounds, Log: slog.New(slog.DiscardHandler)})
		go r.scaler.Run(t.Context())
		test(r)
	})
}

func (r *rig) write(f func(*store.Tx) error) {
	r.Helper()
	if _, err := r.state.Update(r.Context(), f); err != nil {
		r.Fatal(err)
	}
}

func (r *rig) service() *api.Service { return r.state.View().Service(r.id) }

func (r *rig) load(requests float64, d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(autoscale.Every) {
		r.rounds <- sampler.Round{r.id: {Requests: requests, Used: requests > 0, Routers: 1}}
	}
}

func (r *rig) want(replicas uint32) {
	r.Helper()
	synctest.Wait()
	if got := model.Replicas(r.service().GetSpec()); got != replicas {
		r.Fatalf("%d replicas, want %d: %v", got, replicas, r.scaler.Statuses(time.Now()))
	}
}

func (r *rig) update(read *api.Service, s *api.ServiceSpec, rollback api.UpdateServiceRequest_Rollback) error {
	_, err := r.ops.UpdateService(r.Context(),
		&api.UpdateServiceRequest{ServiceId: r.id, ServiceVersion: read.GetMeta().GetVersion(), Spec: s, Rollback: rollback})
	return err
}

func (r *rig) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

// problems returns the problems of the swarm that have a code, as one text.
func (r *rig) problems(code string) (text string) {
	in := health.Input{State: r.state.View(), Observed: &skepv1.Observations{Scaling: r.scaler.Statuses(time.Now())}}
	for _, p := range health.Evaluate(in, time.Now().Add(time.Minute)).GetDetails() {
		if p.GetCode() == code {
			text += p.GetText()
		}
	}
	return text
}

func TestScalingAndDeploymentsLeaveEachOtherAlone(t *testing.T) {
	const label = "2..10, requests=10"
	run(t, label, func(r *rig) {
		r.want(2)
		r.must(r.update(r.service(), spec("web:2", label), 0))
		read := r.service()
		r.load(80, time.Minute)
		r.want(8)
		r.must(r.update(read, spec("web:2", label), 0)) // an unchanged file, from a client that read before the scaling
		r.want(8)
		now := model.Clone(r.service())
		now.Meta, now.Spec = read.GetMeta(), autoscale.Unscaled(now.GetSpec())
		if !proto.Equal(now, read) {
			r.Errorf("more than the count has changed:\n%v\n%v", read, now)
		}
		if list := history.Of(r.state.View(), r.id); len(list) != 2 || history.Current(r.service(), list) != 0 {
			r.Errorf("the history has changed: %v", list)
		}
		r.must(r.update(read, spec("web:3", label), 0))
		r.want(8)
		if err := r.update(read, spec("web:4", label), 0); err == nil {
			r.Error("an update overwrites another one that its client has not seen")
		}
		r.load(100, time.Minute)
		r.must(r.update(r.service(), r.service().GetSpec(), api.UpdateServiceRequest_PREVIOUS))
		r.want(10)
		r.must(r.update(r.service(), spec("web:3", "3..3"), 0))
		r.want(3)
		plain := spec("web:3", "")
		delete(plain.GetAnnotations().GetLabels(), workload.ScaleLabel)
		r.must(r.update(r.service(), plain, 0))
		r.want(1)
	})
}

func TestLimitsBind(t *testing.T) {
	run(t, "1..10, requests=10", func(r *rig) {
		limit := func(tasks int64) {
			r.write(func(tx *store.Tx) error {
				return quotas.Put(tx, rand.Reader, &skepv1.StackLimit{Stack: "shop", Most: &skepv1.Amounts{Tasks: &tasks}})
			})
		}
		limit(3)
		r.load(80, time.Minute)
		r.want(3)
		if text := r.problems(problemcode.ScaleLimited); !strings.Contains(text, "service shop_web: it cannot grow with its load: the limit of stack shop") {
			r.Errorf("status reports %q", text)
		}
		limit(20)
		r.load(80, time.Minute)
		r.want(8)
		if text := r.problems(problemcode.ScaleLimited); text != "" {
			r.Errorf("status still reports %q", text)
		}
	})
}

func TestRulesBind(t *testing.T) {
	run(t, "1..10, requests=10", func(r *rig) {
		r.write(func(tx *store.Tx) error {
			rules := &skepv1.AdmissionRules{Rules: []*skepv1.RuleSetting{{Rule: "max-replicas", Values: []string{"4"}}}}
			return store.Setting[*skepv1.AdmissionRules]{Kind: model.AdmissionKind}.Put(tx, rand.Reader, rules)
		})
		r.load(80, time.Minute)
		r.want(4)
		if text := r.problems(problemcode.ScaleLimited); !strings.Contains(text, "max-replicas") {
			r.Errorf("status reports %q", text)
		}
	})
}

func TestPinnedCountStays(t *testing.T) {
	run(t, "1..10, requests=10", func(r *rig) {
		r.load(80, time.Minute)
		r.must(r.update(r.service(), spec("web:1", "2..2"), 0))
		r.load(80, time.Minute) // samples that were taken for the former label
		r.want(2)
	})
}

func TestWake(t *testing.T) {
	run(t, "0..5, requests=10", func(r *rig) {
		r.load(0, autoscale.Hold+time.Minute)
		r.want(0)
		if text := r.problems("route-without-task"); text != "" {
			r.Errorf("status reports %q", text)
		}
		if text := health.ExplainRoute(health.Input{State: r.state.View()}, "web.test", "", time.Now()).String(); strings.Contains(text, "503") {
			r.Errorf("the route is explained as %s", text)
		}
		r.scaler.Awaited("worker", []string{r.id})
		r.want(0)
		r.scaler.Awaited("router", []string{r.id})
		r.want(1)
		r.scaler.Awaited("router", nil)
		r.load(0, autoscale.Hold-autoscale.Every) // samples from before the request must not undo it
		r.want(1)
	})
}

func TestRefusals(t *testing.T) {
	run(t, "1..2, cpus=1", func(r *rig) {
		r.write(func(tx *store.Tx) error { return tx.Remove(model.Services, r.id) })
		global := func(s *api.ServiceSpec) { s.Mode = &api.ServiceSpec_Global{Global: new(api.GlobalService)} }
		for _, c := range []struct {
			label, want string
			edit        func(*api.ServiceSpec)
		}{
			{"1..2, cpus=1", "only a replicated service", global},
			{"0..2, cpus=1", "with a minimum of 0", func(*api.ServiceSpec) {}},
			{"1..2, requests=1", "only the HTTPS router counts", func(*api.ServiceSpec) {}},
			{"1..2, cpus=1", "the same MAC address", fixture.WithLabel("skep.mac-address", "02:11:22:33:44:55")},
			{"1..2, cpu=1", `"cpu=1" is not a target`, func(*api.ServiceSpec) {}},
		} {
			s := fixture.Spec("other", fixture.WithLabel(workload.ScaleLabel, c.label), c.edit)
			_, err := r.ops.CreateService(r.Context(), &api.CreateServiceRequest{Spec: s})
			if status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), c.want) {
				r.Errorf("%s: got %v, want %q", c.label, err, c.want)
			}
		}
	})
}
