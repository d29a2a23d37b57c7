package network

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// testBoundPorts checks that ingress and host-mode ports respond only at the addresses in their label, also after it
// changes.
func testBoundPorts(t *testing.T, s *harness.Swarm, m, app string) {
	worker := s.Node(t, s.ByRole("worker")[0])
	s.WantRefused(t, m, "names the port 80/tcp, which the service does not publish",
		"service", "create", "--detach", "--publish", "9360:80", "--label", "skep.publish.address=80=127.0.0.1", testimage.V1)
	s.Docker(t, m, "service", "create", "--detach", "--name", "bound", "--constraint", "node.hostname=="+worker.Name,
		"--stop-grace-period", "1s",
		"--publish", "9360:80", "--publish", "mode=host,published=9361,target=80",
		"--label", "skep.publish.address=9360=127.0.0.1,9360=::1,9361=127.0.0.1,9361=::1", testimage.V1, "whois", ":80")
	answersAt := func(want ...string) {
		t.Helper()
		harness.Eventually(t, 30*time.Second, fmt.Sprint("the ports answer at ", want, " only"), func() error {
			for at, from := range map[string]string{"127.0.0.1": worker.Name, "::1": worker.Name, worker.Addr: m} {
				for _, port := range []string{"9360", "9361"} {
					if _, err := askWhois(t, s, app, from, "tcp", 0, net.JoinHostPort(at, port)); (err == nil) != slices.Contains(want, at) {
						return fmt.Errorf("port %s at %s: %w", port, at, cmp.Or(err, errors.New("it answers")))
					}
				}
			}
			return nil
		})
	}
	answersAt("127.0.0.1", "::1")
	if out, err := s.TrySkep(t, 30*time.Second, m, "ls"); !strings.Contains(out, "127.0.0.1:9360->80/tcp, [::1]:9360->80/tcp") {
		t.Errorf("skep ls: %v\n%s", err, out)
	}
	s.Docker(t, m, "service", "update", "--detach", "--label-add", "skep.publish.address=9360="+worker.Addr+",9361="+worker.Addr, "bound")
	answersAt(worker.Addr)
	s.Docker(t, m, "service", "rm", "bound")
}
