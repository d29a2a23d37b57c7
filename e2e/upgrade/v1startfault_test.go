package upgrade

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// firstStartFault makes the upgraded leader m1 unable to write to its data root.
type firstStartFault struct{ u *upgrade }

// during runs f while status on m2 reports the fault.
func (s firstStartFault) during(t *testing.T, f func()) {
	t.Helper()
	obstacle := filepath.Join(s.u.Node(t, "m1").Dir, "data", "write-probe")
	harness.Run(t, "mkdir", "-p", filepath.Join(obstacle, "not-empty"))
	s.u.WantProblem(t, "m2", time.Minute, "node m1 cannot start tasks")
	f()
	if err := os.RemoveAll(obstacle); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, time.Minute, "m1 has recovered", func() error {
		if out, err := s.u.Skep(t, "m2", "status"); out == "" || strings.Contains(out, "cannot start tasks") {
			return harness.Unexpected(out, err)
		}
		return nil
	})
}

// mixed checks that old nodes take the tasks, and that the timeline has nothing that old managers would show to other teams.
func (s firstStartFault) mixed(t *testing.T) {
	t.Helper()
	s.during(t, func() {
		s.u.CreateService(t, "m2", "elsewhere", []string{"--replicas", "4"})
		if nodes := s.u.Docker(t, "m2", "service", "ps", "--format", "{{.Node}}", "elsewhere"); strings.Contains(nodes, "m1") {
			t.Errorf("the tasks are on %q", nodes)
		}
		s.u.Docker(t, "m2", "service", "rm", "elsewhere")
	})
	if out, err := s.u.Skep(t, "m2", "events"); err != nil || strings.Contains(out, "Problem began") {
		t.Error(harness.Unexpected(out, err))
	}
}

func (s firstStartFault) upgraded(t *testing.T) {
	t.Helper()
	s.u.wantNewestLevel()
	s.during(t, func() {
		harness.Eventually(t, time.Minute, "the timeline has the problem", func() error {
			out, _ := s.u.Skep(t, "m2", "events", "m1") // the output decides
			return harness.Contains(out, "Problem began: node m1 cannot start tasks")
		})
	})
}
