package teams

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func withoutNetworks(spec *api.ServiceSpec) { spec.Task.Networks = nil }

func startFirst(parallelism uint64, action api.UpdateConfig_FailureAction) edit {
	return func(spec *api.ServiceSpec) {
		spec.Update = &api.UpdateConfig{
			Parallelism: parallelism, Order: api.UpdateConfig_START_FIRST, FailureAction: action, Monitor: durationpb.New(time.Hour),
		}
	}
}

// wantRunning lets the swarm settle, and checks how many tasks of a service run with an image.
func (s *swarm) wantRunning(service, image string, want int) {
	s.Helper()
	s.pass(2 * time.Minute)
	got, errs := 0, ""
	for t := range s.state.View().TasksByService(s.id(model.Services, service)) {
		if t.GetStatus().GetState() == api.TaskState_RUNNING && t.GetSpec().GetContainer().GetImage() == image {
			got++
		}
		errs += t.GetStatus().GetErr()
	}
	if got != want {
		s.Fatalf("%s has %d running tasks of %s, want %d: %s", service, got, image, want, errs)
	}
}

// TestAddressesBeyondTheSpec lets blog_a hold or regain 20 of the network's 29 addresses after its spec has given them up.
func TestAddressesBeyondTheSpec(t *testing.T) {
	type change = func(context.Context, *swarm) error
	update := func(edits ...edit) change {
		return func(blog context.Context, s *swarm) error { return s.update(blog, "blog_a", edits...) }
	}
	for name, tt := range map[string]struct {
		image  string
		giveUp change
	}{
		"scaled down":    {"lingers:1", update(withReplicas(0))},
		"removed":        {"lingers:1", func(blog context.Context, s *swarm) error { return s.remove(blog, "blog_a") }},
		"blocked update": {"busybox:1", update(withoutNetworks, withImage("slow:1"))},
		"rolled back":    {"busybox:1", update(withoutNetworks, withImage("busybox:2"), startFirst(0, api.UpdateConfig_ROLLBACK))},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := startSwarm(t)
				shop, blog, proxy := fixture.As(t.Context(), "shop"), fixture.As(t.Context(), "blog"), s.withNetwork("proxy")
				s.must(s.create(shop, fixture.Spec("shop_web", proxy, withReplicas(2), startFirst(1, api.UpdateConfig_PAUSE))))
				s.must(s.create(blog, fixture.Spec("blog_a", proxy, withReplicas(20), withImage(tt.image))))
				s.wantRunning("blog_a", tt.image, 20)
				s.must(tt.giveUp(blog, s))
				s.pass(time.Minute)
				for i := range 9 {
					_ = s.create(blog, fixture.Spec(fmt.Sprint("blog_", i), proxy)) // it may be refused, or wait
				}
				s.crash(func(t *api.Task) bool { return t.GetSpec().GetContainer().GetImage() == "busybox:2" })
				s.pass(time.Minute)
				s.elect()
				s.must(s.update(shop, "shop_web", withImage("shop-web:2")))
				s.wantRunning("shop_web", "shop-web:2", 2)
				if err := s.update(shop, "shop_web", withReplicas(9)); !strings.Contains(fmt.Sprint(err), "too few addresses") {
					t.Errorf("scaling into the addresses that blog holds: %v", err)
				}
			})
		})
	}
}

func TestTaskStartsWhenAClaimShrinks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startSwarm(t)
		shop, blog, proxy := fixture.As(t.Context(), "shop"), fixture.As(t.Context(), "blog"), s.withNetwork("proxy")
		s.must(s.create(shop, fixture.Spec("shop_web", proxy, withReplicas(5), startFirst(5, api.UpdateConfig_PAUSE))))
		s.must(s.create(blog, fixture.Spec("blog_a", proxy, withReplicas(15), withImage("lingers:1"))))
		s.wantRunning("blog_a", "lingers:1", 15)
		s.must(s.remove(blog, "blog_a"))
		s.must(s.create(blog, fixture.Spec("blog_b", proxy, withReplicas(9), withImage("busybox:2"))))
		s.wantRunning("blog_b", "busybox:2", 2) // 29 addresses, less shop's 11, 15 old tasks and a virtual IP
		s.must(s.update(shop, "shop_web", startFirst(1, api.UpdateConfig_PAUSE)))
		s.pass(time.Hour) // the monitor period
		s.wantRunning("blog_b", "busybox:2", 6)
		s.crash(func(t *api.Task) bool { return t.GetServiceAnnotations().GetName() == "blog_a" })
		s.wantRunning("blog_b", "busybox:2", 9)
	})
}

func TestStoppingTaskKeepsItsHostPort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startSwarm(t)
		shop, blog, port := fixture.As(t.Context(), "shop"), fixture.As(t.Context(), "blog"), fixture.WithPorts(shopPorts["shop_web"])
		s.must(s.create(blog, fixture.Spec("blog_a", port, withImage("lingers:1"))))
		s.wantRunning("blog_a", "lingers:1", 1)
		s.must(s.remove(blog, "blog_a"))
		s.pass(time.Minute)
		if err := s.create(shop, fixture.Spec("shop_web", port)); !strings.Contains(fmt.Sprint(err), "wait until its task has stopped") {
			t.Fatalf("publishing a port at which blog answers: %v", err)
		}
		s.crash(func(*api.Task) bool { return true })
		s.must(s.create(shop, fixture.Spec("shop_web", port)))
	})
}

func TestUpdateThatWaitsForAStopIsNotBlocked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startSwarm(t)
		shop, blog, proxy := fixture.As(t.Context(), "shop"), fixture.As(t.Context(), "blog"), s.withNetwork("proxy")
		s.must(s.create(shop, fixture.Spec("shop_web", proxy, withReplicas(23))))
		s.must(s.create(blog, fixture.Spec("blog_a", proxy, withReplicas(2), withImage("lingers:1"), startFirst(1, api.UpdateConfig_PAUSE))))
		s.wantRunning("blog_a", "lingers:1", 2)
		s.must(s.update(blog, "blog_a", withImage("busybox:2")))
		s.wantRunning("blog_a", "busybox:2", 1)
		if problems := health.Evaluate(health.Input{State: s.state.View()}, time.Now()).GetProblems(); strings.Contains(fmt.Sprint(problems), "proceed") {
			t.Errorf("status says %q", problems)
		}
		s.crash(func(t *api.Task) bool { return t.GetDesiredState() > api.TaskState_RUNNING })
		s.wantRunning("blog_a", "busybox:2", 2)
	})
}
