package network

import (
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// policyStack has a closed network in which only web may reach db.
const policyStack = `
services:
  db:
    image: ` + testimage.V1 + `
    command: ["serve", ":80"]
    deploy: {labels: {skep.reach: "web:80"}, placement: {constraints: [node.role==manager]}}
  web: {image: ` + testimage.V1 + `, deploy: {placement: {constraints: [node.role==worker]}}}
  other: {image: ` + testimage.V1 + `, deploy: {placement: {constraints: [node.role==worker]}}}
networks: {default: {labels: {skep.closed: "true"}}}
`

// TestNetPolicy deploys a stack with a closed network using the docker client, and changes the allowed sources.
func TestNetPolicy(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 1)
	s.LoadImages(t)
	file := filepath.Join(t.TempDir(), "compose.yaml")
	if err := os.WriteFile(file, []byte(policyStack), 0o600); err != nil {
		t.Fatal(err)
	}
	s.Docker(t, "m1", "stack", "deploy", "--detach", "--resolve-image", "never", "-c", file, "shop")
	for _, name := range []string{"shop_db", "shop_web", "shop_other"} {
		s.WantRunning(t, "m1", name, 1, 30*time.Second)
	}
	skep := func(args ...string) (string, error) {
		return harness.Try(t, 20*time.Second, harness.SkepBinary(t), append([]string{"-H", "unix://" + s.Node(t, "m1").Socket}, args...)...)
	}
	reaches := func(from string) bool {
		_, err := s.Exec(t, "w1", from, "busybox", "timeout", "2", "/bin/testapp", "get", "http://db/")
		return err == nil
	}
	become := func(from string, want bool) {
		t.Helper()
		harness.Eventually(t, 10*time.Second, from+" has the expected access to db", func() error {
			if reaches(from) != want {
				return errors.New("it is the other way round")
			}
			return nil
		})
		out, err := skep("explain", from, "shop_db:80")
		if (err == nil) != want || strings.HasPrefix(out, "yes") != want {
			t.Errorf("skep explain printed %q, %v; want %t", out, err, want)
		}
	}
	become("shop_web", true)
	if reaches("shop_other") {
		t.Error("other reaches db, which does not allow it")
	}
	become("shop_other", false)
	s.Docker(t, "m1", "service", "update", "--detach", "--label-add", "skep.reach=other:80", "shop_db")
	become("shop_other", true)
	become("shop_web", false)
	if out, err := skep("net", "policy", "open", "shop_default"); err != nil {
		t.Fatal(out, err)
	}
	become("shop_web", true)
	if out, err := skep("net", "policy", "close", "shop_default"); err != nil ||
		!strings.Contains(out, "shop_db: reached by shop_other:80; cut off: shop_web") {
		t.Fatal(out, err)
	}
	become("shop_web", false)

	// The external site has an address from the documentation range, which exists only in this test's namespaces.
	site := siteOutside(t, s)
	for _, c := range []struct {
		rule string
		want bool
	}{{"none", false}, {site, true}, {"198.51.100.0/24:443", false}, {"not all:443", true}, {"not 198.51.100.0/24", false}} {
		s.Docker(t, "m1", "service", "update", "--detach", "--label-add", "skep.outward="+c.rule, "shop_web")
		harness.Eventually(t, 10*time.Second, "skep.outward="+c.rule+" holds", func() error {
			if _, err := s.Exec(t, "w1", "shop_web", "busybox", "timeout", "2", "/bin/testapp", "get", "http://"+site+"/"); (err == nil) != c.want {
				return errors.New("it is the other way round")
			}
			return nil
		})
		if out, err := skep("explain", "shop_web", site); (err == nil) != c.want {
			t.Errorf("with skep.outward=%s, skep explain printed %q, %v", c.rule, out, err)
		}
	}
}

// siteOutside serves at an address behind the manager's node, to which the worker's node has a route, and returns
// the address with its port.
func siteOutside(t *testing.T, s *harness.Swarm) string {
	t.Helper()
	site := netlink.NewIPNet(net.IPv4(198, 51, 100, 7))
	m, w := s.Node(t, "m1"), s.Node(t, "w1")
	err := harness.InNetNS(harness.NetNS(m.PID), func() error {
		lo, err := netlink.LinkByName("lo")
		if err != nil {
			return err
		}
		return netlink.AddrAdd(lo, &netlink.Addr{IPNet: site})
	})
	if err == nil {
		err = harness.InNetNS(harness.NetNS(w.PID), func() error { return netlink.RouteAdd(&netlink.Route{Dst: site, Gw: net.ParseIP(m.Addr)}) })
	}
	if err != nil {
		t.Fatal(err)
	}
	l, err := harness.ListenIn(t.Context(), m.PID, site.IP.String()+":8080")
	if err != nil {
		t.Fatal(err)
	}
	server := &httptest.Server{
		Listener: l, Config: &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})},
	}
	server.Start()
	t.Cleanup(server.Close)
	return l.Addr().String()
}
