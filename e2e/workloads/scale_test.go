package workloads

import (
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

const scaledStack = `
services:
  web:
    image: IMAGE
    command: [site]
    environment: {RELEASE: "1"}
    deploy:
      update_config: {order: start-first, parallelism: 0, monitor: 1s, failure_action: rollback}
      rollback_config: {order: start-first, parallelism: 0, monitor: 1s}
      labels:
        skep.https: web.test
        skep.ready: "http://:80/ready"
        skep.scale: "1..3, requests=2"
`

func TestReadinessAndScaling(t *testing.T) {
	s := newRoutedSwarm(t, 3, 1, "w1")
	p := s.NewProject(t, "shop", scaledStack)
	p.Must(t, "", "deploy --wait")
	s.wantCertificate(t, "web.test")
	s.createSite(t, "preview", 0, "skep.scale=0..1")
	stop := s.load(t, "https://web.test/?delay=200ms", 8, time.Millisecond)
	t.Run("readiness", s.readiness)
	t.Run("deployments", func(t *testing.T) { s.deployments(t, p) })
	t.Run("scoped user", s.scopedUser)
	stop()
	t.Run("wake without a leader", s.wakeWithoutLeader)
}

func (s *routedSwarm) readiness(t *testing.T) {
	for name, probe := range map[string]string{"tcp": "tcp://:80", "command": `["/bin/testapp", "get", "http://127.0.0.1/"]`} {
		s.CreateService(t, "m1", name, []string{"--detach", "--label", "skep.ready=" + probe}, "serve", ":80", "1s")
	}
	s.CreateService(t, "m1", "api", []string{
		"--detach", "--network", "front", "--replicas", "2", "--publish", "8080:80",
		"--label", "skep.https=api.test", "--label", "skep.ready=http://:80/ready",
	}, "site")
	s.WantRunning(t, "m1", "tcp", 1, time.Minute)
	s.WantRunning(t, "m1", "command", 1, time.Minute)
	tasks := s.WantRunning(t, "m1", "api", 2, time.Minute)
	node := tasks[0].Node
	container := s.Docker(t, node, "ps", "-q", "--filter", "name="+tasks[0].ID)
	setReady := func(ready bool) {
		s.Docker(t, node, "exec", container, "/bin/testapp", "get", fmt.Sprint("http://127.0.0.1/ready?set=", ready))
	}
	// Each of these clients keeps one connection to the published port.
	meshClient := func() *routedSwarm {
		return &routedSwarm{transport: &http.Transport{DialContext: s.transport.DialContext}}
	}
	var connected *routedSwarm
	wantServed := func(served bool) {
		t.Helper()
		harness.Eventually(t, 30*time.Second, fmt.Sprint("the task gets requests: ", served), func() error {
			routed, meshed := map[string]bool{}, map[string]bool{}
			for range 30 {
				client := meshClient()
				a, errA := s.get(t.Context(), "https://api.test/")
				b, errB := client.get(t.Context(), "http://api.test:8080/")
				routed[a], meshed[b] = true, true
				if errA != nil || errB != nil {
					return errors.Join(errA, errB)
				}
				if b == container {
					connected = client
				}
			}
			if routed[container] != served || meshed[container] != served {
				return fmt.Errorf("the router reaches %v, the mesh %v", routed, meshed)
			}
			return nil
		})
	}
	wantServed(true)
	setReady(false)
	s.WantProblem(t, "m1", 30*time.Second, "service api runs 1 of 2 tasks: not ready: GET /ready returns status 503")
	wantServed(false)
	if host, err := connected.get(t.Context(), "http://api.test:8080/"); host != container {
		t.Errorf("an open connection to the unready task is lost: %q, %v", host, err)
	}
	setReady(true)
	wantServed(true)
	if now := s.taskIDs(t, "api", 2); !slices.Contains(now, tasks[0].ID) {
		t.Errorf("the unready task %s was replaced: %s", tasks[0].ID, now)
	}
}

func (s *routedSwarm) deployments(t *testing.T, p *harness.Project) {
	scaled := s.taskIDs(t, "shop_web", 3)
	stackDeploy := func() {
		s.Docker(t, "m1", "stack", "deploy", "--detach=true", "--resolve-image=never", "-c", filepath.Join(p.Dir, "compose.yaml"), "shop")
	}
	wantUpdate := func(state string) {
		t.Helper()
		harness.Eventually(t, time.Minute, "the count stays and the update is "+state, func() error {
			return harness.Contains(s.Docker(t, "m1", "service", "inspect", "shop_web", "--format",
				"{{.Spec.Mode.Replicated.Replicas}} {{with .UpdateStatus}}{{.State}}{{end}}"), "3 "+state)
		})
	}
	harness.Eventually(t, 30*time.Second, "the count is explained", func() error {
		out, err := p.Skep(t, "", "explain", "shop_web")
		if err != nil {
			return harness.Unexpected(out, err)
		}
		return errors.Join(harness.Contains(out, "autoscaling: 3 replicas within 1..3"), harness.Contains(out, "the target is 2 each"))
	})
	p.Must(t, "", "deploy -d")
	s.Docker(t, "m1", "service", "scale", "--detach", "shop_web=2")
	if out, err := p.Skep(t, "", "scale", "shop_web=2"); err == nil || !strings.Contains(out, "set the label to 2..2") {
		t.Errorf("skep scale: %v\n%s", err, out)
	}
	if now := s.taskIDs(t, "shop_web", 3); !slices.Equal(now, scaled) {
		t.Errorf("the tasks changed from %s to %s", scaled, now)
	}

	p.Write(t, "compose.yaml", strings.NewReplacer("IMAGE", testimage.V1, `"1"`, `"2"`).Replace(scaledStack))
	stackDeploy()
	wantUpdate("completed")
	released := s.taskIDs(t, "shop_web", 3)
	stackDeploy()
	s.Docker(t, "m1", "service", "update", "--detach", "--no-resolve-image", "--args", "exit 1", "shop_web")
	wantUpdate("rollback_completed")
	if now := s.taskIDs(t, "shop_web", 3); !slices.Equal(now, released) {
		t.Errorf("the tasks changed from %s to %s", released, now)
	}
	p.Must(t, "", "rollback shop 1")
	s.taskIDs(t, "shop_web", 3)
	wantUpdate("")
}

func (s *routedSwarm) scopedUser(t *testing.T) {
	skep := s.userOf(t, "shop")
	explain := func(service string) (string, error) { return skep("explain", service) }
	harness.Eventually(t, 30*time.Second, "the user's own service is explained", func() error {
		out, err := explain("shop_web")
		if err != nil {
			return harness.Unexpected(out, err)
		}
		return harness.Contains(out, "autoscaling: 3 replicas")
	})
	if out, err := explain("preview"); err == nil {
		t.Errorf("another service is explained:\n%s", out)
	}
}

// wakeWithoutLeader sends a request while the leader is dead and the daemon beside the router is down.
func (s *routedSwarm) wakeWithoutLeader(t *testing.T) {
	s.WantProblem(t, "m1", 30*time.Second)
	s.WantRunning(t, "m1", "preview", 0, time.Second)
	leader, err := s.Leader(t, "m1")
	if err != nil {
		t.Fatal(err)
	}
	s.Dev(t, "kill", "w1")
	s.Dev(t, "kill", leader)
	served := make(chan error, 1)
	go func() {
		_, err := s.get(t.Context(), "https://preview.test/")
		served <- err
	}()
	s.Dev(t, "start", "w1")
	if err := <-served; err != nil {
		t.Error(err)
	}
	s.Dev(t, "start", leader)
}

// TestScaleToZero waits out the idle time.
func TestScaleToZero(t *testing.T) {
	harness.SkipUnlessFull(t)
	s := newRoutedSwarm(t, 1, 1, "w1")
	s.createSite(t, "web", 1, "skep.scale=0..3, requests=2")
	stop := s.load(t, "https://web.test/?delay=200ms", 8, time.Millisecond)
	s.taskIDs(t, "web", 3)
	stop()
	idle := time.Now()
	s.WantRunning(t, "m1", "web", 0, 7*time.Minute)
	if took := time.Since(idle); took < 295*time.Second {
		t.Errorf("it was scaled to zero after %s", took)
	}
	time.Sleep(15 * time.Second) // the grace period of problems
	s.WantProblem(t, "m1", time.Second)
	if _, err := s.get(t.Context(), "https://web.test/"); err != nil {
		t.Error(err)
	}
}
