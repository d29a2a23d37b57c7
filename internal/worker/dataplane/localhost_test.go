package dataplane

import (
	"net/netip"
	"testing"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// TestLocalhostByIPv6: a port of a plain container and one of a service answer at ::1 as at
// 127.0.0.1, although no network here has IPv6.
func TestLocalhostByIPv6(t *testing.T) {
	l := newLab(t, 1)
	n := l.nodes[0]
	six := netip.MustParseAddr("2001:db8::7")
	l.address6(n.path, six.String()+"/64")
	var ports []runtime.PortBinding
	for _, protocol := range []string{"tcp", "udp"} {
		ports = append(ports,
			runtime.PortBinding{Protocol: protocol, ContainerPort: 80, HostPort: 8081},
			runtime.PortBinding{Protocol: protocol, ContainerPort: 80, HostPort: 8082, HostIP: netip.MustParseAddr("127.0.0.1")},
			runtime.PortBinding{Protocol: protocol, ContainerPort: 80, HostPort: 8083, HostIP: n.addr},
			runtime.PortBinding{Protocol: protocol, ContainerPort: 80, HostPort: 8084, HostIP: netip.IPv6Loopback()},
			runtime.PortBinding{Protocol: protocol, ContainerPort: 80, HostPort: 8085, HostIP: netip.IPv6Unspecified()},
			runtime.PortBinding{Protocol: protocol, ContainerPort: 80, HostPort: 8084, LastPort: 8086, HostIP: six})
	}
	s, err := n.Attach(t.Context(), runtime.SandboxRequest{ContainerID: "plain", Mode: "bridge", Ports: ports})
	if err != nil {
		t.Fatal(err)
	}
	echo(t, s.NetNS, 80, "plain")
	l.applyAll(&skepv1.NetworkUpdate{
		Complete: true, Networks: nets(), Services: []*skepv1.BalancedService{web(8080)},
		Endpoints: append(l.ingressEndpoints(), kept(n, "web.1", "10.0.0.3")),
	})
	echo(t, l.attach(n, "web.1", "ingress=10.0.0.3").NetNS, 80, "web.1")
	for _, at := range []string{"127.0.0.1", "[::1]"} {
		for _, family := range []string{"tcp", "udp"} {
			wantWho(t, n.path, family, at+":8080", "web.1", "10.0.0.200")
			wantWho(t, n.path, family, at+":8081", "plain", n.state.Address.Addr().String())
			wantWho(t, n.path, family, at+":8082", "plain", n.state.Address.Addr().String())
		}
	}
	for _, family := range []string{"tcp", "udp"} {
		for _, at := range []string{"[::1]:8084", "[::1]:8085", "127.0.0.1:8085"} {
			wantWho(t, n.path, family, at, "plain", n.state.Address.Addr().String())
		}
	}
	for _, at := range []string{"[::1]:8083", "127.0.0.1:8084"} {
		if name, _, err := whoIn(n.path, "tcp", at); err == nil {
			t.Errorf("a port of another address answers at %s: %s", at, name)
		}
	}
	taken := []runtime.PortBinding{{Protocol: "tcp", ContainerPort: 80, HostPort: 8084, HostIP: netip.IPv6Loopback()}}
	if _, err := n.Attach(t.Context(),
		runtime.SandboxRequest{ContainerID: "late", Mode: "bridge", Ports: taken}); model.KindOf(err) != model.Conflict {
		t.Errorf("publish at an address and port that are taken: %v", err)
	}
	open, err := dialIn(n.path, "tcp", "[::1]:8081")
	if err != nil {
		t.Fatal(err)
	}
	defer open.Close()
	if err := n.Detach(t.Context(), "plain"); err != nil {
		t.Fatal(err)
	}
	if name, _, err := whoOver(open); err == nil {
		t.Errorf("a connection outlives its container: %s", name)
	}
	for _, at := range []string{"[::1]:8081", "[::1]:8084"} {
		if name, _, err := whoIn(n.path, "tcp", at); err == nil {
			t.Errorf("a withdrawn port answers at %s: %s", at, name)
		}
	}
	l.wantClean()
}
