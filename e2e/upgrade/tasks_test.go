package upgrade

import (
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

// taskIDs returns the sorted IDs of all tasks of some services, including those that have ended.
func taskIDs(t *testing.T, s *harness.Swarm, services ...string) []string {
	t.Helper()
	out := s.Docker(t, "m1", append([]string{"service", "ps", "--quiet"}, services...)...)
	ids := slices.Sorted(strings.FieldsSeq(out))
	if len(ids) == 0 {
		t.Fatalf("the services %q have no tasks", services)
	}
	return ids
}

func wantSameTasks(t *testing.T, s *harness.Swarm, before []string, services ...string) {
	t.Helper()
	now := taskIDs(t, s, services...)
	if !slices.Equal(now, before) {
		t.Errorf("the tasks of %q are %q, and were %q", services, now, before)
	}
}
