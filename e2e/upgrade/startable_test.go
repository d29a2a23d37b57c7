package upgrade

import "testing"

// unstartableScenario has a service with a setting that is now refused. It can still be changed, corrected and removed.
func unstartableScenario(t *testing.T, s *servers) scenario {
	s.CreateService(t, "m1", "search", []string{"--detach", "--replicas", "0", "--sysctl", "vm.max_map_count=262144"}, "serve")
	upgraded := func(t *testing.T) {
		s.Docker(t, "m1", "service", "update", "--detach", "--env-add", "RELEASE=2", "search")
		s.Docker(t, "m1", "service", "update", "--quiet", "--sysctl-rm", "vm.max_map_count", "--replicas", "1", "search")
		s.WantRefused(t, "m1", "on the host", "service", "update", "--detach", "--sysctl-add", "vm.max_map_count=1", "search")
		s.Docker(t, "m1", "service", "rm", "search")
	}
	return scenario{name: "unstartable service", upgraded: upgraded}
}
