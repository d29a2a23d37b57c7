package workloads

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// movingStack has a service for each way to move. None of the tasks of site finishes its requests by itself.
const movingStack = `
services:
  web:
    image: IMAGE
    command: [site]
    deploy:
      replicas: 3
      update_config: {parallelism: 0, monitor: 1s}
      labels: {skep.https: web.test, skep.ready: "http://:80/ready", skep.min-ready: "2"}
  lone:
    image: IMAGE
    command: [site]
    deploy:
      update_config: {order: start-first, monitor: 1s}
      placement: {constraints: [node.hostname!=m1]}
      labels: {skep.https: web.test/lone, skep.ready: "http://:80/ready"}
  sidecar:
    image: IMAGE
    deploy:
      labels: {skep.with: lone}
  agent:
    image: IMAGE
    deploy: {mode: global}
`

// TestMoves drains and rebalances under requests, of which none may be lost.
func TestMoves(t *testing.T) {
	t.Parallel()
	s := newRoutedSwarm(t, 3, 1, "w1")
	p := s.NewProject(t, "shop", movingStack)
	s.stackDeploy(t, p)
	s.wantCertificate(t, "web.test")
	p.Must(t, "", harness.DeployAndWait)
	s.load(t, "https://web.test/?delay=50ms", 4, 20*time.Millisecond)
	s.load(t, "https://web.test/lone?delay=50ms", 2, 20*time.Millisecond)
	for _, step := range []struct {
		name string
		run  func(*testing.T, *harness.Project)
	}{
		{"refusals", s.refusals},
		{"two drains", s.twoDrains},
		{"rebalance", s.rebalance},
		{"apart", s.apart},
		{"timeout and force", s.timeoutAndForce},
	} {
		if !t.Run(step.name, func(t *testing.T) { step.run(t, p) }) {
			t.Log(p.Skep(t, "", "status"))
			t.FailNow()
		}
	}
}

// stackDeploy deploys a project with Docker's client.
func (s *routedSwarm) stackDeploy(t *testing.T, p *harness.Project) {
	t.Helper()
	s.Docker(t, "m1", "stack", "deploy", "--detach=true", "--resolve-image=never", "-c", filepath.Join(p.Dir, "compose.yaml"), "shop")
}

// wantFailure runs a skep command that must fail, and print all the wanted texts.
func wantFailure(t *testing.T, p *harness.Project, command string, want ...string) {
	t.Helper()
	out, err := p.Skep(t, "", strings.Fields(command)...)
	if err == nil || slices.ContainsFunc(want, func(text string) bool { return !strings.Contains(out, text) }) {
		t.Errorf("skep %s: %v, want a failure with %q:\n%s", command, err, want, out)
	}
}

// nodesOf waits for n running tasks of a service, and returns their sorted nodes.
func (s *routedSwarm) nodesOf(t *testing.T, service string, n int) (nodes []string) {
	t.Helper()
	for _, task := range s.WantRunning(t, "m1", service, n, time.Minute) {
		nodes = append(nodes, task.Node)
	}
	slices.Sort(nodes)
	return nodes
}

func (s *routedSwarm) refusals(t *testing.T, p *harness.Project) {
	update := func(label, service string) []string {
		return []string{"service", "update", "-d", "--label-add", label, service}
	}
	s.WantRefused(t, "m1", "makes a cycle", update("skep.with=sidecar", "shop_lone")...)
	s.WantRefused(t, "m1", "applies only to replicated services", update("skep.canary=1", "shop_agent")...)
	s.WantRefused(t, "m1", `"promot=1m" is unknown`, update("skep.canary=1,promot=1m", "shop_web")...)
	// Not on m1, which a later step expects to be empty: the volume outlives the service.
	s.CreateService(t, "m1", "db", []string{
		"--quiet", "--label", "skep.stay=true", "--mount", "src=data,dst=/data", "--constraint", "node.hostname!=m1",
	}, "pause")
	node := s.nodesOf(t, "db", 1)[0]
	wantFailure(t, p, "drain "+node, "nothing was changed", "db: 1 task would have nowhere to go", "its data is on node "+node)
	if got := s.Docker(t, "m1", "node", "inspect", "--format", "{{.Spec.Availability}}", node); got != "active" {
		t.Errorf("after a refused drain, the node is %s", got)
	}
	s.Docker(t, "m1", "service", "rm", "db")
}

// twoDrains drains two nodes together, one of which has the lone task.
func (s *routedSwarm) twoDrains(t *testing.T, p *harness.Project) {
	others := []string{"m2", "m3", "w1"}
	first := s.nodesOf(t, "shop_lone", 1)[0]
	second := others[(slices.Index(others, first)+1)%len(others)]
	var drains sync.WaitGroup
	for _, node := range []string{first, second} {
		drains.Go(func() {
			out, err := p.Skep(t, "", "drain", node)
			if left := s.Docker(t, node, "ps", "-q"); err != nil || left != "" || !strings.Contains(out, "stop last (global)") {
				t.Errorf("skep drain %s: %v, with the containers %q:\n%s", node, err, left, out)
			}
		})
	}
	drains.Wait()
	if lone, sidecar := s.nodesOf(t, "shop_lone", 1), s.nodesOf(t, "shop_sidecar", 1); !slices.Equal(lone, sidecar) {
		t.Errorf("the sidecar is on %s, and its partner on %s", sidecar, lone)
	}
	s.WantProblem(t, "m1", 30*time.Second)
	for _, node := range []string{first, second} {
		s.Docker(t, "m1", "node", "update", "--availability", "active", node)
		if labels := s.Docker(t, "m1", "node", "inspect", "--format", "{{json .Spec.Labels}}", node); labels != "{}" {
			t.Errorf("an active node has the labels %s", labels)
		}
	}
}

func (s *routedSwarm) rebalance(t *testing.T, p *harness.Project) {
	s.WantRunning(t, "m1", "shop_agent", 4, time.Minute)
	p.Must(t, "", "rebalance --plan", "shop_web.", "skipped shop_lone: another service follows it")
	if out, err := s.userOf(t, "blog")("rebalance"); err != nil || strings.Contains(out, "shop") {
		t.Errorf("a user of another stack rebalances: %v\n%s", err, out)
	}
	if out, err := s.userOf(t, "shop")("rebalance"); err != nil || !strings.Contains(out, "moving shop_web.") {
		t.Errorf("skep rebalance: %v\n%s", err, out)
	}
	if nodes := s.nodesOf(t, "shop_web", 3); len(slices.Compact(slices.Clone(nodes))) != 3 {
		t.Errorf("after rebalancing, the tasks are on %s", nodes)
	}
	before := s.taskIDs(t, "shop_web", 3)
	p.Must(t, "", "rebalance", "no move would")
	s.stackDeploy(t, p)
	if now := s.taskIDs(t, "shop_web", 3); !slices.Equal(before, now) {
		t.Errorf("a second pass and a redeployment replaced the tasks %s with %s", before, now)
	}
}

// apart adds the label to a service whose task shares a node with the partner.
func (s *routedSwarm) apart(t *testing.T, p *harness.Project) {
	node := s.nodesOf(t, "shop_lone", 1)[0]
	s.CreateService(t, "m1", "shop_batch", []string{
		"--quiet", "--label", "com.docker.stack.namespace=shop", "--constraint", "node.hostname==" + node,
	}, "pause")
	s.Docker(t, "m1", "service", "update", "-d", "--constraint-rm", "node.hostname=="+node, "--label-add", "skep.apart=lone", "shop_batch")
	harness.Eventually(t, time.Minute, "the task leaves", func() error {
		if slices.Contains(s.nodesOf(t, "shop_batch", 1), node) {
			return fmt.Errorf("it is on %s", node)
		}
		return nil
	})
	p.Must(t, "", "explain shop_lone", "never shares a node with shop_batch")
	s.Docker(t, "m1", "service", "rm", "shop_batch")
}

// timeoutAndForce drains a node whose task cannot start elsewhere, which no plan can foresee.
func (s *routedSwarm) timeoutAndForce(t *testing.T, p *harness.Project) {
	s.Docker(t, "m1", "service", "create", "--quiet", "--name", "picky", "--no-resolve-image", "--update-order", "start-first",
		"--update-monitor", "5s", // the harness would shorten it so much that a replacement which exits at once counts as running
		"--constraint", "node.hostname==m1", "--env", "NODE={{.Node.Hostname}}", "--entrypoint", "sh", testimage.V1,
		"-c", `test $NODE = m1 && exec /bin/testapp; sleep 0.3; exit 1`)
	s.Docker(t, "m1", "service", "update", "--quiet", "--constraint-rm", "node.hostname==m1", "picky")
	task := s.taskIDs(t, "picky", 1)
	wantFailure(t, p, "drain m1 --timeout 8s", "node m1 is not empty after 8s", "picky.1: its ", "shop_agent: it stops after")
	p.Must(t, "", "explain picky", "task picky.1 is to leave node m1, which is drained")
	if out := s.Docker(t, "m1", "ps", "--no-trunc"); !strings.Contains(out, task[0]) {
		t.Errorf("a failed replacement stopped the task %s:\n%s", task, out)
	}
	p.Must(t, "", "drain m1 --force --timeout 1s", "node m1 is empty")
}
