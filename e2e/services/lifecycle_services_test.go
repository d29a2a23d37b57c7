package services

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

func testAnyManagerServes(t *testing.T, s *harness.Swarm, _ string) {
	for i, m := range s.ByRole("manager") {
		name := fmt.Sprintf("any%d", i)
		s.Docker(t, m, "service", "create", "--detach", "--name", name, testimage.V1)
		s.WantRunning(t, m, name, 1, 30*time.Second)
		s.Docker(t, m, "service", "rm", name)
	}
}

func testCreateAndScale(t *testing.T, s *harness.Swarm, m string) {
	defer s.Docker(t, m, "service", "rm", "many")
	out := s.Docker(t, m, "service", "create", "--name", "many", "--replicas", "2", testimage.V1)
	if !strings.Contains(out, "onverged") {
		t.Errorf("service create did not show convergence: %q", out)
	}
	s.Docker(t, m, "service", "scale", "--detach", "many=50")
	up := s.WantRunning(t, m, "many", 50, 90*time.Second)
	per := map[string]int{}
	for _, one := range up {
		per[one.Node]++
	}
	if len(per) != 5 {
		t.Errorf("50 tasks are spread as %v, want all five nodes", per)
	}
	if ls := s.Docker(t, m, "service", "ls", "--filter", "name=many", "--format", "{{.Replicas}}"); ls != "50/50" {
		t.Errorf("service ls shows %q", ls)
	}
	s.Docker(t, m, "service", "scale", "--detach", "many=5")
	s.WantRunning(t, m, "many", 5, 60*time.Second)
	if _, err := s.TryDocker(t, 20*time.Second, m, "service", "create", "--detach", "--name", "MANY", testimage.V1); err == nil ||
		!strings.Contains(err.Error(), "already exists") {
		t.Errorf("a second service of the same name: %v", err)
	}
}

func testGlobal(t *testing.T, s *harness.Swarm, m string) {
	s.Docker(t, m, "service", "create", "--name", "everywhere", "--mode", "global", testimage.V1)
	s.WantRunning(t, m, "everywhere", 5, 30*time.Second)
	s.Docker(t, m, "service", "rm", "everywhere")
	workers := s.ByRole("worker")
	s.Docker(t, m, "service", "create", "--name", "onworkers", "--mode", "global", "--constraint", "node.role==worker", testimage.V1)
	for _, one := range s.WantRunning(t, m, "onworkers", 2, 30*time.Second) {
		if !slices.Contains(workers, one.Node) {
			t.Errorf("task %s runs on %s, which is not a worker", one.Name, one.Node)
		}
	}
	s.Docker(t, m, "service", "rm", "onworkers")
}

func testRollingUpdate(t *testing.T, s *harness.Swarm, m string) {
	ensureWeb(t, s, m)
	s.Docker(t, m, "service", "update", "--image", testimage.V2, "--update-parallelism", "2", "--update-monitor", "1s", "web")
	for _, one := range s.WantRunning(t, m, "web", 5, 60*time.Second) {
		if one.Image != testimage.V2 {
			t.Errorf("task %s still runs %s", one.Name, one.Image)
		}
	}
	if state := s.Docker(t, m, "service", "inspect", "--format", "{{.UpdateStatus.State}}", "web"); state != "completed" {
		t.Errorf("update state is %q", state)
	}
	before := s.WantRunning(t, m, "web", 5, 10*time.Second)
	s.Docker(t, m, "service", "update", "--force", "--update-order", "start-first", "--update-parallelism", "0", "web")
	after := s.WantRunning(t, m, "web", 5, 60*time.Second)
	for _, one := range after {
		if slices.ContainsFunc(before, func(b harness.Task) bool { return b.ID == one.ID }) {
			t.Errorf("task %s was not replaced by --force", one.Name)
		}
	}
}

func testFailingUpdateRollsBack(t *testing.T, s *harness.Swarm, m string) {
	ensureWeb(t, s, m)
	out, err := s.TryDocker(t, 2*time.Minute, m, "service", "update", "--args", "exit 3", "--update-failure-action", "rollback",
		"--update-parallelism", "1", "--update-monitor", "3s", "--update-order", "stop-first", "web")
	t.Logf("docker said %v: %s", err, harness.LastLine(out))
	harness.Eventually(t, 90*time.Second, "the rollback completes", func() error {
		if state := s.Docker(t, m, "service", "inspect", "--format", "{{.UpdateStatus.State}}", "web"); state != "rollback_completed" {
			return harness.Unexpected(state, nil)
		}
		return nil
	})
	s.WantRunning(t, m, "web", 5, 60*time.Second)
	if args := s.Docker(t, m, "service", "inspect", "--format", "{{.Spec.TaskTemplate.ContainerSpec.Args}}", "web"); args != "[]" {
		t.Errorf("after the rollback the args are %s", args)
	}
}

func testManualRollback(t *testing.T, s *harness.Swarm, m string) {
	ensureWeb(t, s, m)
	s.Docker(t, m, "service", "update", "--env-add", "GREETING=hi", "--update-parallelism", "0", "web")
	s.Docker(t, m, "service", "rollback", "web")
	if env := s.Docker(t, m, "service", "inspect", "--format", "{{.Spec.TaskTemplate.ContainerSpec.Env}}", "web"); env != "[]" {
		t.Errorf("after the rollback the environment is %s", env)
	}
	s.WantRunning(t, m, "web", 5, 60*time.Second)
}

func testRestartPolicy(t *testing.T, s *harness.Swarm, m string) {
	s.Docker(t, m, "service", "create", "--detach", "--name", "flaky", "--restart-condition", "on-failure",
		"--restart-max-attempts", "2", "--restart-delay", "200ms", testimage.V1, "exit", "4", "300ms")
	defer s.Docker(t, m, "service", "rm", "flaky")
	harness.Eventually(t, 60*time.Second, "three failed attempts and no more", func() error {
		all, err := s.Tasks(t, m, "flaky")
		if err != nil {
			return err
		}
		failed := 0
		for _, one := range all {
			if strings.HasPrefix(one.CurrentState, "Failed") && strings.Contains(one.Error, "non-zero exit (4)") {
				failed++
			}
		}
		if failed != 3 || len(all) != 3 {
			return fmt.Errorf("%d of %d tasks failed", failed, len(all))
		}
		return nil
	})
	time.Sleep(2 * time.Second) // a fourth attempt would show by now
	if all, err := s.Tasks(t, m, "flaky"); err != nil || len(all) != 3 {
		t.Errorf("after max attempts there are %d tasks, %v", len(all), err)
	}
}

func testExplains(t *testing.T, s *harness.Swarm, m string) {
	s.Docker(t, m, "service", "create", "--detach", "--name", "nowhere", "--constraint", "node.labels.zone==mars", testimage.V1)
	defer s.Docker(t, m, "service", "rm", "nowhere")
	const want = "scheduling constraints not satisfied on 5 nodes"
	harness.Eventually(t, 20*time.Second, "the task reports why it is pending", func() error {
		all, err := s.Tasks(t, m, "nowhere")
		if err != nil || len(all) != 1 || !strings.Contains(all[0].Error, want) {
			return harness.Unexpected(fmt.Sprint(all), err)
		}
		return nil
	})
	out := harness.Run(t, harness.SkepBinary(t), "-H", "unix://"+s.Node(t, m).Socket, "explain", "nowhere")
	if !strings.Contains(out, "mars") && !strings.Contains(out, "constraint") {
		t.Errorf("skep explain printed %q", out)
	}
}

func testHostPort(t *testing.T, s *harness.Swarm, m string) {
	s.Docker(t, m, "service", "create", "--name", "port", "--mode", "global", "--constraint", "node.role==worker",
		"--publish", "mode=host,published=8088,target=80", testimage.V1, "serve", ":80")
	defer s.Docker(t, m, "service", "rm", "port")
	for _, w := range s.ByRole("worker") {
		out := harness.Run(t, harness.SkepBinary(t), "dev", "exec", "--name", s.Name, m, "--", "curl", "-sS", "--max-time", "5",
			"http://"+s.Node(t, w).Addr+":8088/")
		if strings.TrimSpace(out) == "" {
			t.Errorf("nothing answered on %s:8088", w)
		}
	}
}

func testExecAndLogs(t *testing.T, s *harness.Swarm, m string) {
	s.Docker(t, m, "service", "create", "--name", "talk", "--replicas", "3", testimage.V1, "log")
	defer s.Docker(t, m, "service", "rm", "talk")
	for _, from := range s.ByRole("manager") {
		out := s.Docker(t, from, "service", "logs", "--tail", "2", "talk")
		if !strings.Contains(out, "talk.1.") || !strings.Contains(out, "line ") {
			t.Errorf("service logs from %s: %q", from, out)
		}
	}
	for _, one := range s.WantRunning(t, m, "talk", 3, 10*time.Second) {
		container := s.Docker(t, one.Node, "ps", "-q", "--filter", "label=com.docker.swarm.task.id="+one.ID)
		if container == "" {
			t.Fatalf("docker ps on %s does not show task %s", one.Node, one.ID)
		}
		if out := s.Docker(t, one.Node, "exec", container, "echo", "hello from inside"); out != "hello from inside" {
			t.Errorf("exec on %s printed %q", one.Node, out)
		}
		if _, err := s.TryDocker(t, 20*time.Second, one.Node, "exec", container, "sh", "-c", "exit 7"); err == nil ||
			!strings.Contains(err.Error(), "exit status 7") {
			t.Errorf("exec that exits 7 returned %v", err)
		}
		if out := s.Docker(t, one.Node, "logs", "--tail", "2", container); !strings.Contains(out, "line") {
			t.Errorf("docker logs printed %q", out)
		}
		if out := s.Docker(t, one.Node, "top", container); !strings.Contains(out, "testapp") {
			t.Errorf("docker top printed %q", out)
		}
	}
}

func testSecrets(t *testing.T, s *harness.Swarm, m string) {
	harness.Run(t, "sh", "-c", fmt.Sprintf("printf canary-of-the-secret | docker -H unix://%s secret create password -", s.Node(t, m).Socket))
	s.Docker(t, m, "service", "create", "--name", "vault", "--secret", "password", testimage.V1)
	up := s.WantRunning(t, m, "vault", 1, 30*time.Second)
	container := s.Docker(t, up[0].Node, "ps", "-q", "--filter", "label=com.docker.swarm.task.id="+up[0].ID)
	if out := s.Docker(t, up[0].Node, "exec", container, "cat", "/run/secrets/password"); out != "canary-of-the-secret" {
		t.Errorf("the secret reads %q", out)
	}
	if _, err := s.TryDocker(t, 20*time.Second, m, "secret", "rm", "password"); err == nil || !strings.Contains(err.Error(), "in use") {
		t.Errorf("removing a secret in use: %v", err)
	}
	s.Docker(t, m, "service", "rm", "vault")
	s.Docker(t, m, "secret", "rm", "password")
}
