package upgrade

import (
	"slices"
	"testing"
	"time"
)

// volumeFlags returns the flags of a service that mounts a volume at /data, and is updated quickly.
func volumeFlags(volume string) []string {
	return []string{"--detach", "--mount", "target=/data,source=" + volume, "--update-monitor", "100ms", "--restart-delay", "100ms"}
}

// onlyOn calls f while all nodes but one are paused.
func (s *swarm) onlyOn(t *testing.T, node string, f func()) {
	t.Helper()
	setOthers := func(availability string) {
		for _, n := range s.Nodes {
			if n.Name != node {
				s.DockerAfterElection(t, "m1", "node", "update", "--availability", availability, n.Name)
			}
		}
	}
	setOthers("pause")
	f()
	setOthers("active")
}

// createOn creates a service whose task starts on a node, although no constraint needs to keep it there.
func (s *swarm) createOn(t *testing.T, node, service, volume string, flags ...string) {
	t.Helper()
	s.onlyOn(t, node, func() {
		s.CreateService(t, "m1", service, append(volumeFlags(volume), flags...), "pause")
		s.WantRunning(t, "m1", service, 1, time.Minute)
	})
}

// addReplicaOn scales a service to two replicas, the second of which starts on a node.
func (s *swarm) addReplicaOn(t *testing.T, node, service string) {
	t.Helper()
	s.onlyOn(t, node, func() {
		s.Docker(t, "m1", "service", "scale", "--detach", service+"=2")
		s.WantRunning(t, "m1", service, 2, time.Minute)
	})
}

// wantMarks checks the node of each replica and the content of its file /data/mark, written as "NODE CONTENT".
func (s *swarm) wantMarks(t *testing.T, service string, want ...string) {
	t.Helper()
	got, marks := s.ExecInSlots(t, service, len(want), "cat /data/mark 2>/dev/null || echo empty")
	for i, mark := range marks {
		got[i] += " " + mark
	}
	if !slices.Equal(got, want) {
		t.Fatalf("the replicas of %s have the nodes and marks %q, want %q", service, got, want)
	}
}
