package harness

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/testimage"
)

// Task is one line of `docker service ps`. Image does not include the digest.
type Task struct{ ID, Name, Image, Node, DesiredState, CurrentState, Error string }

// Tasks returns all tasks of a service, including those that have ended.
func (s *Swarm) Tasks(t *testing.T, manager, service string) ([]Task, error) {
	t.Helper()
	out, err := s.TryDocker(t, 20*time.Second, manager, "service", "ps", "--no-trunc", "--format", "{{json .}}", service)
	if err != nil {
		return nil, err
	}
	var tasks []Task
	for line := range strings.Lines(out) {
		var one Task
		if err := json.Unmarshal([]byte(line), &one); err != nil {
			return nil, err
		}
		one.Image, _, _ = strings.Cut(one.Image, "@")
		tasks = append(tasks, one)
	}
	return tasks, nil
}

// Running returns the tasks whose current and desired states are Running. It omits tasks on nodes that are down, which
// keep their desired state for a minute alongside their replacements.
func (s *Swarm) Running(t *testing.T, manager, service string) ([]Task, error) {
	t.Helper()
	all, err := s.Tasks(t, manager, service)
	if err != nil {
		return nil, err
	}
	nodes, err := s.TryDocker(t, 20*time.Second, manager, "node", "ls", "--format", "{{.Hostname}} {{.Status}}")
	var up []Task
	for _, one := range all {
		if strings.HasPrefix(one.CurrentState, "Running") && one.DesiredState == "Running" && !strings.Contains(nodes, one.Node+" Down") {
			up = append(up, one)
		}
	}
	return up, err
}

// WantRunning waits for exactly n running tasks and returns them.
func (s *Swarm) WantRunning(t *testing.T, manager, service string, n int, timeout time.Duration) []Task {
	t.Helper()
	var up []Task
	Eventually(t, timeout, fmt.Sprintf("%s has %d running tasks", service, n), func() error {
		var err error
		up, err = s.Running(t, manager, service)
		if err != nil {
			return err
		}
		if len(up) != n {
			return fmt.Errorf("%d are running", len(up))
		}
		return nil
	})
	return up
}

// CreateService creates a service from the test image.
func (s *Swarm) CreateService(t *testing.T, m, name string, flags []string, args ...string) {
	t.Helper()
	s.Docker(t, m, slices.Concat([]string{"service", "create", "--name", name, "--no-resolve-image"}, flags, []string{testimage.V1}, args)...)
}

// Exec runs a command in the container of a service's only task on a node.
func (s *Swarm) Exec(t *testing.T, node, service string, command ...string) (string, error) {
	t.Helper()
	id := s.Docker(t, node, "ps", "-q", "--filter", "name="+service+`\.`)
	if len(strings.Fields(id)) != 1 {
		t.Fatalf("containers of %s on %s: %q", service, node, id)
	}
	out, err := s.TryDocker(t, 20*time.Second, node, append([]string{"exec", id}, command...)...)
	return strings.TrimSpace(out), err
}

// ExecIn runs a command in a container and returns its output, or the error's text.
func (s *Swarm) ExecIn(t *testing.T, node, container string, command ...string) string {
	t.Helper()
	out, err := s.TryDocker(t, 20*time.Second, node, append([]string{"exec", container}, command...)...)
	if err != nil {
		return err.Error()
	}
	return strings.TrimSpace(out)
}

// ExecInTask runs a command in the one running task of a service.
func (s *Swarm) ExecInTask(t *testing.T, m, service string, command ...string) string {
	t.Helper()
	up := s.WantRunning(t, m, service, 1, 30*time.Second)
	id := s.Docker(t, up[0].Node, "ps", "-q", "--filter", "label=com.docker.swarm.task.id="+up[0].ID)
	return s.Docker(t, up[0].Node, append([]string{"exec", id}, command...)...)
}

// WantEachReached waits until each node has reached all tasks of the global service api through its virtual IP.
func (s *Swarm) WantEachReached(t *testing.T) {
	t.Helper()
	for _, n := range s.Nodes {
		seen := map[string]bool{}
		Eventually(t, time.Minute, n.Name+" reaches all tasks", func() error {
			out, err := s.Exec(t, n.Name, "api", "sh", "-c", "for i in 1 2 3 4 5 6 7 8; do /bin/testapp get http://api/ || exit; done")
			if err != nil {
				clear(seen)
				return Unexpected(out, err)
			}
			for line := range strings.Lines(out) {
				seen[strings.Fields(line + " ? ?")[1]] = true
			}
			for _, other := range s.Nodes {
				if !seen[other.Name] {
					return fmt.Errorf("answers came from %v", seen)
				}
			}
			return nil
		})
	}
}
