package network

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestChangeOfNetwork moves services out of a closed network with updates that cannot start. A client on another node
// must reach the old tasks until they are replaced.
func TestChangeOfNetwork(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 1)
	s.LoadImages(t)
	old := s.Docker(t, "m1", "network", "create", "-d", "overlay", "--label", "skep.closed=true", "old")
	s.Docker(t, "m1", "network", "create", "-d", "overlay", "new")
	s.CreateService(t, "m1", "client", []string{"--quiet", "--network", "old", "--constraint", "node.hostname==w1"}, "pause")
	for _, name := range []string{"vip-vip", "dnsrr-dnsrr", "dnsrr-vip"} {
		before, after, _ := strings.Cut(name, "-")
		t.Run(name, func(t *testing.T) {
			s.CreateService(t, "m1", name, []string{
				"--quiet", "--network", "old", "--endpoint-mode", before, "--label", "skep.reach=client", "--constraint", "node.hostname==m1",
			}, "serve")
			s.Docker(t, "m1", "service", "update", "--detach", "--network-rm", "old", "--network-add", "new", "--endpoint-mode", after,
				"--constraint-add", "node.labels.ready==yes", name)
			for end := time.Now().Add(2 * time.Second); time.Now().Before(end); {
				if out, err := s.Exec(t, "w1", "client", "/bin/testapp", "get", "http://"+name); err != nil {
					t.Fatalf("during the update: %v\n%s", err, out)
				}
			}
			s.Docker(t, "m1", "service", "update", "--quiet", "--constraint-rm", "node.labels.ready==yes", name)
			inOld := `{{range .Endpoint.VirtualIPs}}{{if eq .NetworkID "` + old + `"}}it is still there{{end}}{{end}}`
			harness.Eventually(t, time.Minute, "the service leaves the network", func() error {
				if out := s.Docker(t, "m1", "service", "inspect", "--format", inOld, name); out != "" {
					return harness.Unexpected(out, nil)
				}
				return nil
			})
		})
	}
}

// TestChangeOfPortMode checks that status reports a port that an update has closed and cannot open again.
func TestChangeOfPortMode(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 0)
	s.LoadImages(t)
	s.Docker(t, "m1", "service", "create", "--quiet", "--name", "web", "--publish", "8080:80", testimage.V1, "serve")
	s.Docker(t, "m1", "service", "update", "--detach", "--publish-rm", "80", "--publish-add", "published=8080,target=80,mode=host",
		"--constraint-add", "node.labels.ready==yes", "web")
	s.WantProblem(t, "m1", time.Minute, "no task serves port 8080/tcp in its new mode host")
	s.Docker(t, "m1", "node", "update", "--label-add", "ready=yes", "m1")
	s.WantProblem(t, "m1", time.Minute)
}
