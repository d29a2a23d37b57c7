package workloads

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

const canaryStack = `
services:
  web:
    image: IMAGE
    command: [site]
    hostname: ${RELEASE}
    environment: {BROKEN: "${BROKEN:-}"}
    deploy:
      replicas: 2
      update_config: {order: start-first, parallelism: 0, monitor: 1s}
      labels: {skep.https: web.test, skep.ready: "http://:80/ready", skep.canary: "${CANARY}", skep.rollback: stack}
  worker:
    image: IMAGE
    environment: {RELEASE: "${WORKER:-v1}"}
    deploy:
      update_config: {monitor: 1s}
      rollback_config: {monitor: 1s}
`

// TestCanaries releases a service behind the router with canaries and as blue/green, and checks what clients get.
func TestCanaries(t *testing.T) {
	s := newRoutedSwarm(t, 3, 1, "w1")
	p := s.NewProject(t, "shop", canaryStack)
	t.Setenv("RELEASE", "v1")
	t.Setenv("CANARY", "1, share=20%")
	p.Must(t, "", harness.DeployAndWait)
	s.wantCertificate(t, "web.test")
	for _, step := range []struct {
		name string
		run  func(*testing.T, *harness.Project)
	}{{"errors", s.canaryErrors}, {"promotion", s.promotion}, {"blue green", s.blueGreen}} {
		if !t.Run(step.name, func(t *testing.T) { step.run(t, p) }) {
			t.Log(p.Skep(t, "", "explain", "shop_web"))
			t.FailNow()
		}
	}
}

// wantShares waits until, of 100 requests, each release serves about its share.
func (s *routedSwarm) wantShares(t *testing.T, want map[string]int) {
	t.Helper()
	harness.Eventually(t, 30*time.Second, fmt.Sprint("the shares are ", want), func() error {
		got := map[string]int{}
		for range 100 {
			release, err := s.get(t.Context(), "https://web.test/")
			got[release]++
			if err != nil {
				return err
			}
		}
		for release, n := range got {
			if len(got) != len(want) || n < want[release]-10 || n > want[release]+10 {
				return fmt.Errorf("got %v", got)
			}
		}
		return nil
	})
}

// canaryErrors deploys a canary that is ready but answers 500. It is rolled back, and so is the rest of its stack.
func (s *routedSwarm) canaryErrors(t *testing.T, p *harness.Project) {
	old := s.taskIDs(t, "shop_web", 2)
	t.Setenv("BROKEN", "true")
	t.Setenv("WORKER", "v2")
	s.stackDeploy(t, p)
	harness.Eventually(t, time.Minute, "the canary is rolled back", func() error {
		for range 100 {
			_, _ = s.get(t.Context(), "https://web.test/") // some fail
		}
		out, _ := p.Skep(t, "", "explain", "shop_web")
		return harness.Contains(out, "responses were 5xx")
	})
	if now := s.taskIDs(t, "shop_web", 2); !slices.Equal(old, now) {
		t.Errorf("the rollback replaced the tasks %s with %s", old, now)
	}
	harness.Eventually(t, time.Minute, "the worker follows", func() error {
		return harness.Contains(s.Docker(t, "m1", "service", "inspect", "shop_worker", "--format",
			"{{.Spec.TaskTemplate.ContainerSpec.Env}} {{.UpdateStatus.Message}}"),
			"[RELEASE=v1] rollback completed, because the update of service shop_web failed")
	})
	s.wantShares(t, map[string]int{"v1": 100})
	s.WantProblem(t, "m1", 30*time.Second)
}

// promotion holds a canary through redeployments and a leader change. A scoped user promotes it.
func (s *routedSwarm) promotion(t *testing.T, p *harness.Project) {
	stop := s.load(t, "https://web.test/?delay=50ms", 2, 100*time.Millisecond)
	defer stop()
	wantFailure(t, p, "promote shop_web", "has no canaries to promote")
	t.Setenv("RELEASE", "v2")
	p.Must(t, "", "deploy --resolve-image never --plan", "1 canary starts; after its promotion, 2 tasks restart")
	p.Must(t, "", harness.DeployAndWait, "waiting for promotion", "skep promote shop_web")
	s.wantShares(t, map[string]int{"v1": 80, "v2": 20})
	p.Must(t, "", "ps shop_web", "running (canary)")
	tasks := s.taskIDs(t, "shop_web", 3)
	s.stackDeploy(t, p)
	leader, err := s.Leader(t, "m1")
	if err != nil {
		t.Fatal(err)
	}
	s.Dev(t, "kill", leader)
	s.Dev(t, "start", leader)
	s.WantManagers(t, 3, s.ByRole("manager"))
	p.Must(t, "", harness.DeployAndWait, "waiting for promotion")
	s.WantProblem(t, "m1", time.Minute)
	if now := s.taskIDs(t, "shop_web", 3); !slices.Equal(tasks, now) {
		t.Errorf("the tasks %s became %s", tasks, now)
	}
	if out, err := s.userOf(t, "blog")("promote", "shop_web"); !strings.Contains(out, "not found") {
		t.Errorf("a user of another stack promotes: %v\n%s", err, out)
	}
	if out, err := s.userOf(t, "shop")("promote", "shop_web"); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	s.wantShares(t, map[string]int{"v2": 100})
	s.WantRunning(t, "m1", "shop_web", 2, time.Minute)
}

// blueGreen switches to a new set and back, without starting a task for the rollback.
func (s *routedSwarm) blueGreen(t *testing.T, p *harness.Project) {
	stop := s.load(t, "https://web.test/?delay=50ms", 4, 20*time.Millisecond)
	defer stop()
	blue := s.taskIDs(t, "shop_web", 2)
	t.Setenv("RELEASE", "v3")
	t.Setenv("CANARY", "all")
	p.Must(t, "", harness.DeployAndWait, "2 of 2 canaries ready")
	s.wantShares(t, map[string]int{"v2": 100})
	p.Must(t, "", "promote shop_web")
	s.wantShares(t, map[string]int{"v3": 100})
	p.Must(t, "", "explain shop_web", "the old tasks run without traffic")
	s.WantProblem(t, "m1", 30*time.Second)
	p.Must(t, "", "rollback shop_web")
	s.wantShares(t, map[string]int{"v2": 100})
	if now := s.taskIDs(t, "shop_web", 2); !slices.Equal(blue, now) {
		t.Errorf("the rollback left the tasks %s, want %s", now, blue)
	}
}
