package harness

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

var (
	columnGap = regexp.MustCompile(`\s{2,}`)
	copyAge   = regexp.MustCompile(`, (left behind|replaced) .*`)
)

// WantCopies waits until `skep volume ls` on m1 has exactly these rows for a volume, in any order. A row is written as
// "NODE: COPY: USED BY", without the time at which a copy was left.
func (s *Swarm) WantCopies(t *testing.T, volume string, want ...string) {
	t.Helper()
	want = slices.Sorted(slices.Values(want))
	Eventually(t, time.Minute, fmt.Sprintf("volume %s has the copies %q", volume, want), func() error {
		out, err := s.Skep(t, "m1", "volume", "ls")
		var got []string
		for line := range strings.Lines(out) {
			if cells := columnGap.Split(line, -1); cells[0] == volume && len(cells) > 4 {
				got = append(got, cells[1]+": "+copyAge.ReplaceAllString(cells[2], "")+": "+cells[4])
			}
		}
		if slices.Sort(got); err != nil || !slices.Equal(got, want) {
			return Unexpected(out, err)
		}
		return nil
	})
}

// ExecInSlots waits for n running tasks of a replicated service, and runs a shell script in each. It returns their nodes
// and outputs in the order of the slots.
func (s *Swarm) ExecInSlots(t *testing.T, service string, n int, script string) (nodes, outputs []string) {
	t.Helper()
	tasks := s.WantRunning(t, "m1", service, n, time.Minute)
	slices.SortFunc(tasks, func(a, b Task) int { return strings.Compare(a.Name, b.Name) })
	for _, task := range tasks {
		id := s.Docker(t, task.Node, "ps", "-q", "--filter", "label=com.docker.swarm.task.id="+task.ID)
		nodes, outputs = append(nodes, task.Node), append(outputs, s.Docker(t, task.Node, "exec", id, "sh", "-c", script))
	}
	return nodes, outputs
}

// WantWaiting waits until the scheduler has left a task of a service pending because of its data on a node, and checks that
// no task runs.
func (s *Swarm) WantWaiting(t *testing.T, service, node string) {
	t.Helper()
	Eventually(t, time.Minute, service+" waits for node "+node, func() error {
		tasks, err := s.Tasks(t, "m1", service)
		if !slices.ContainsFunc(tasks, func(task Task) bool {
			return task.DesiredState == "Running" && strings.HasPrefix(task.CurrentState, "Pending") && strings.Contains(task.Error, node)
		}) {
			return Unexpected(fmt.Sprint(tasks), err)
		}
		return nil
	})
	s.WantRunning(t, "m1", service, 0, time.Second)
}
