package dataplane

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

func udpRange(published, target, size uint32) (ports []*skepv1.MeshPort) {
	for i := range size {
		ports = append(ports, &skepv1.MeshPort{Protocol: unix.IPPROTO_UDP, Published: published + i, Target: target + i})
	}
	return ports
}

func TestLargeRangeInTheMesh(t *testing.T) {
	l := newLab(t, 1)
	n := l.nodes[0]
	outside := l.host("outside", netip.MustParseAddr("192.0.2.50"))
	l.applyAll(&skepv1.NetworkUpdate{Complete: true, Networks: nets(), Endpoints: l.ingressEndpoints()})
	for task, addr := range map[string]string{"old": "10.0.0.3", "new": "10.0.0.4"} {
		path := l.attach(n, task, "ingress="+addr).NetNS
		for _, port := range []int{10000, 19999, 30000, 39999} {
			echo(t, path, port, fmt.Sprint(task, ":", port))
		}
	}
	publish := func(ports []*skepv1.MeshPort, tasks ...*skepv1.OverlayEndpoint) {
		t.Helper()
		service := web()
		service.Ports = ports
		for _, e := range tasks {
			e.Ports = ports
		}
		start := time.Now()
		l.applyAll(&skepv1.NetworkUpdate{Services: []*skepv1.BalancedService{service}, Endpoints: tasks})
		t.Logf("%d ports took %s", len(ports), time.Since(start))
		l.wantClean()
	}
	want := func(port int, servers ...string) {
		t.Helper()
		seen := map[string]bool{}
		for range 40 {
			name, _, _ := whoIn(outside, "udp4", fmt.Sprint("192.0.2.1:", port))
			seen[name] = true
		}
		if got := slices.Sorted(maps.Keys(seen)); !slices.Equal(got, servers) {
			t.Errorf("port %d reaches %q, want %q", port, got, servers)
		}
	}
	publish(udpRange(10000, 10000, 10000), kept(n, "old", "10.0.0.3"))
	want(10000, "old:10000")
	want(19999, "old:19999")

	publish(udpRange(10000, 30000, 10000), kept(n, "new", "10.0.0.4")) // an update changes the targets
	want(10000, "new:30000", "old:10000")
	want(19999, "new:39999", "old:19999")

	publish(udpRange(19000, 39000, 1000))
	want(19999, "new:39999", "old:19999")
	if name, _, err := whoIn(outside, "udp4", "192.0.2.1:10000"); err == nil {
		t.Errorf("%s responds at a port that is no longer published", name)
	}
	publish(nil)
}

// The ports of a range in mode host do not fit into one netlink message.
func TestLargeRangeOnTheHost(t *testing.T) {
	const first, count = 10000, 10000
	l := newLab(t, 1)
	n, outside := l.nodes[0], l.host("outside", netip.MustParseAddr("192.0.2.50"))
	req := runtime.SandboxRequest{ContainerID: "media", Mode: "bridge"}
	for port := uint16(first); port < first+count; port++ {
		req.Ports = append(req.Ports, runtime.PortBinding{Protocol: "udp", ContainerPort: port, HostPort: port})
	}
	start := time.Now()
	s, err := n.Attach(t.Context(), req)
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("%d ports took %s", count, time.Since(start))
	for _, port := range []int{first, first + count - 1} {
		echo(t, s.NetNS, port, fmt.Sprint(port))
		wantWho(t, outside, "udp4", fmt.Sprint("192.0.2.1:", port), fmt.Sprint(port), "192.0.2.50")
	}
	l.wantClean()
	if err := n.Detach(t.Context(), "media"); err != nil {
		t.Fatal(err)
	}
	l.wantClean()
}
