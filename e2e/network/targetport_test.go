package network

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestChangeOfTargetPort sends requests to a published port while an update changes its target. Each task must get them
// at its own port, also if it is a team's, whose other ports are closed.
func TestChangeOfTargetPort(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 1)
	s.LoadImages(t)
	if out, err := s.Skep(t, "m1", "team", "add", "shop", "--stack", "shop"); err != nil {
		t.Fatal(out, err)
	}
	s.Docker(t, "m1", "service", "create", "--quiet", "--name", "shop_web", "--replicas", "3", "--publish", "8080:80",
		"--update-order", "start-first", "--update-monitor", "200ms", testimage.V1, "serve", ":80")
	clients := harness.NewTraffic(s.NewExternalHost(t).NetNS, s.Nodes, 8080)
	clients.During("before the update", false)
	clients.Start(2)
	clients.During("an update that cannot start", false)
	s.Docker(t, "m1", "service", "update", "--detach", "--publish-rm", "80", "--publish-add", "8080:90", "--args", "serve :90",
		"--constraint-add", "node.labels.ready==yes", "shop_web")
	time.Sleep(2 * time.Second)
	clients.During("tasks with both ports", false)
	s.Docker(t, "m1", "service", "update", "--quiet", "--constraint-rm", "node.labels.ready==yes", "--update-delay", "1s", "shop_web")
	clients.Stop()
	if total := clients.Total(); total.Sent == 0 || total.Lost > 0 {
		t.Errorf("%d of %d requests were lost:\n%s", total.Lost, total.Sent, strings.Join(clients.Failures(), "\n"))
	}
}
