package volumes

import (
	"strings"
	"testing"
)

// TestDockerHint: who mounts Docker's socket where there is none learns how to get one.
func TestDockerHint(t *testing.T) {
	for path, want := range map[string]bool{"/var/run/docker.sock": true, "/run//docker.sock": true, "/srv/docker.sock": false, "/var/run": false} {
		if got := dockerHint(path); strings.Contains(got, "--docker-socket") != want {
			t.Errorf("%s: %q", path, got)
		}
	}
}
