package policy

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/core/network/netpolicy"
	"github.com/skep-dev/skep/internal/worker/dataplane/fastpath"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel/kerneltest"
)

// bridged is a namespace with the bridge br0, which serves as both switch and host, and three containers on it:
// client at 10.0.1.2, web at 10.0.1.3 and other at 10.0.1.4. Each serves ports 80 and 81.
type bridged struct {
	*Enforcer

	t          *testing.T
	ns         *kerneltest.Namespace
	sw         *kernel.Switch
	containers map[string]*kerneltest.Namespace
	ports      []Port
	plan       Plan
}

func newBridged(t *testing.T) *bridged {
	t.Helper()
	b := &bridged{t: t, ns: kerneltest.New(t), containers: map[string]*kerneltest.Namespace{}}
	if err := Probe(filepath.Join(t.TempDir(), "probe")); err != nil {
		t.Skipf("the kernel cannot enforce network policies: %v", err)
	}
	b.ns.Do(kernel.BridgesOnly)
	b.ns.Run("ip link add br0 up type bridge")
	b.sw = kernel.NewSwitch(b.ns.Space, b.ns.Handle)
	u := &skepv1.NetworkUpdate{Complete: true, Node: &skepv1.LocalNode{Id: "node"}, Networks: []*skepv1.OverlayNetwork{{
		Id: "net", Name: "net", Closed: true, Subnets: []*skepv1.OverlaySubnet{{Subnet: "10.0.1.0/24", Vni: 4097}},
	}}}
	for i, name := range []string{"client", "web", "other"} {
		c, addr := kerneltest.New(t), netip.AddrFrom4([4]byte{10, 0, 1, byte(i + 2)})
		p := Port{Container: name, Link: LinkPrefix + name, Hardware: netplan.MAC(addr), Addr: addr, Network: "net", Service: name}
		b.ns.Link(p.Link, c)
		b.ns.Run("ip link set " + p.Link + " master br0")
		// Containers have rules that track connections, which EndRefused relies on.
		c.Run(fmt.Sprintf("ip link set eth0 address %s; ip addr add %s/24 dev eth0; ip route add default via 10.0.1.1; "+
			"nft 'table ip t { chain c { type filter hook output priority 0; ct state new; }; }'", net.HardwareAddr(p.Hardware[:]), addr))
		for _, port := range []string{":80", ":81"} {
			c.Serve("tcp4", port)
			c.Serve("udp4", port)
		}
		b.containers[name], b.ports = c, append(b.ports, p)
		u.Endpoints = append(u.Endpoints, &skepv1.OverlayEndpoint{
			Key: &skepv1.EndpointKey{NetworkId: "net", TaskId: name}, Name: name, ServiceId: name, NodeId: "node",
			Addresses: []string{addr.String() + "/24"}, Routable: true,
		})
	}
	b.plan = Plan{State: netplan.NewState(), Switches: func() map[*kernel.Switch]bool { return map[*kernel.Switch]bool{b.sw: true} }}
	b.plan.State.Merge(u)
	b.restart()
	return b
}

// restart replaces the Enforcer, as a new daemon does.
func (b *bridged) restart() {
	b.Enforcer = NewEnforcer(Config{
		Host: b.ns.NS, Bridge: "br0", NamespacePath: func(id string) string { return b.containers[id].Path },
		FastPathActive: prometheus.NewGauge(prometheus.GaugeOpts{Name: "fast"}), Log: slog.New(slog.DiscardHandler),
	})
}

func (b *bridged) ensure(x *kernel.Report) error { return b.Ensure(b.plan, x) }

// allowWebFrom closes the network, and allows only one service to reach port 80 of web.
func (b *bridged) allowWebFrom(service string) {
	b.t.Helper()
	b.plan.State.Merge(&skepv1.NetworkUpdate{Policies: []*skepv1.ServicePolicy{{
		ServiceId: "web", Sources: []*skepv1.AllowedSource{{
			NetworkId: "net", ServiceId: service,
			Ports: []*skepv1.AllowedPort{{Protocol: unix.IPPROTO_TCP, From: 80}, {Protocol: unix.IPPROTO_UDP, From: 80}},
		}},
	}}})
	b.plan.Ports = map[*kernel.Switch][]Port{b.sw: b.ports}
	if err := b.ensure(&kernel.Report{Repair: true}); err != nil {
		b.t.Fatal(err)
	}
}

// refusals returns the result of Refused as sorted text.
func (b *bridged) refusals() []string {
	b.t.Helper()
	list, err := b.Refused(b.plan.State, func(a netip.Addr) *skepv1.RefusedEnd { return &skepv1.RefusedEnd{Address: a.String()} })
	if err != nil {
		b.t.Fatal(err)
	}
	var out []string
	for _, r := range list {
		out = append(out, fmt.Sprintf("%s > %s:%d/%d", r.GetFrom().GetAddress(), r.GetTo().GetAddress(), r.GetPort(), r.GetProtocol()))
	}
	slices.Sort(out)
	return out
}

func TestClosedNetwork(t *testing.T) {
	b := newBridged(t)
	client, web, other := b.containers["client"], b.containers["web"], b.containers["other"]
	b.allowWebFrom("client")
	client.WantReply("tcp", "10.0.1.3:80", "10.0.1.2")
	client.WantReply("udp", "10.0.1.3:80", "10.0.1.2")
	if got := b.RefusedPackets(); got != 0 {
		t.Errorf("RefusedPackets() = %d after allowed traffic", got)
	}
	client.WantNoReply("tcp", "10.0.1.3:81")
	other.WantNoReply("udp", "10.0.1.3:80")
	web.WantNoReply("tcp", "10.0.1.2:80")
	want := []string{"10.0.1.2 > 10.0.1.3:81/6", "10.0.1.3 > 10.0.1.2:80/6", "10.0.1.4 > 10.0.1.3:80/17"}
	if diff := cmp.Diff(want, b.refusals()); diff != "" {
		t.Errorf("refusals (-want +got):\n%s", diff)
	}
	if got := b.RefusedPackets(); got < 3 {
		t.Errorf("RefusedPackets() = %d, want at least 3", got)
	}

	b.plan.Ports[b.sw] = b.ports[1:] // client is gone
	kerneltest.Reconcile(t, b.ensure)
	if diff := cmp.Diff([]string{want[0], want[2]}, b.refusals()); diff != "" {
		t.Errorf("refusals after a receiver was removed (-want +got):\n%s", diff)
	}
}

func TestSenderMustUseItsOwnAddress(t *testing.T) {
	b := newBridged(t)
	b.allowWebFrom("client")
	b.containers["other"].Run("ip addr flush dev eth0; ip addr add 10.0.1.2/24 dev eth0; " +
		"ip neighbour add 10.0.1.3 lladdr 02:42:0a:00:01:03 dev eth0")
	b.containers["other"].WantNoReply("udp", "10.0.1.3:80")
	if diff := cmp.Diff([]string{"10.0.1.2 > 10.0.1.3:80/17"}, b.refusals()); diff != "" {
		t.Errorf("refusals (-want +got):\n%s", diff)
	}
}

func TestEndRefused(t *testing.T) {
	b := newBridged(t)
	b.allowWebFrom("client")
	c := b.containers["client"].Dial("tcp", "10.0.1.3:80")
	read := func(timeout time.Duration) error {
		if err := errors.Join(b.EndRefused(b.plan), c.SetDeadline(time.Now().Add(timeout))); err != nil {
			t.Fatal(err)
		}
		_, err := io.Copy(io.Discard, c)
		return err
	}
	if err := read(50 * time.Millisecond); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("an allowed connection ended: %v", err)
	}
	b.allowWebFrom("other")
	if err := read(5 * time.Second); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("a connection that is no longer allowed: got %v, want it aborted", err)
	}
	b.containers["other"].WantReply("tcp", "10.0.1.3:80", "10.0.1.4")
}

func TestTableIsRepairedAndRemoved(t *testing.T) {
	b := newBridged(t)
	b.allowWebFrom("client")
	b.ns.Run("nft flush ruleset")
	if _, err := b.Refused(b.plan.State, nil); err == nil || b.RefusedPackets() != 0 {
		t.Errorf("without the table, Refused returned %v and RefusedPackets %d", err, b.RefusedPackets())
	}
	kerneltest.WantRepair(t, b.ensure, "table skep_policy is missing")
	b.containers["other"].WantNoReply("tcp", "10.0.1.3:80")

	b.restart() // the network was opened while the daemon was down
	b.plan.Ports = nil
	kerneltest.Reconcile(t, b.ensure)
	b.containers["other"].WantReply("tcp", "10.0.1.3:80", "10.0.1.4")
}

// A failed write is retried by the next incremental update, although the plan has not changed.
func TestFailedWriteIsRetried(t *testing.T) {
	b := newBridged(t)
	notNamespace, err := os.Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer notNamespace.Close()
	b.plan.Ports = map[*kernel.Switch][]Port{b.sw: b.ports}
	b.sw.Space = &kernel.Space{NS: netns.NsHandle(notNamespace.Fd())}
	if err := b.ensure(&kernel.Report{Repair: true}); err == nil {
		t.Fatal("no error although the rules were not written")
	}
	b.sw.Space = b.ns.Space
	if err := b.ensure(&kernel.Report{Repair: true}); err != nil {
		t.Fatal(err)
	}
	b.containers["other"].WantNoReply("tcp", "10.0.1.3:80")
}

func TestEgress(t *testing.T) {
	b := newBridged(t)
	client := b.containers["client"]
	b.ns.Run("ip addr add 10.0.1.1/24 dev br0; for i in 1 2 53; do ip addr add 192.0.2.$i/32 dev lo; done")
	for _, port := range []string{":53", ":80", ":81"} {
		b.ns.Serve("tcp4", port)
	}
	place := func(prefix string, port uint32) []netpolicy.Destination {
		p := netpolicy.Destination{Prefix: netip.MustParsePrefix(prefix)}
		if port != 0 {
			p.Port = netpolicy.Port{Protocol: unix.IPPROTO_TCP, From: port, To: port}
		}
		return []netpolicy.Destination{p}
	}
	p := b.ports[0]
	b.plan.Egress = []EgressLink{{
		Container: p.Container, Link: p.Link, Hardware: p.Hardware, Addr: p.Addr, Servers: []netip.Addr{netip.MustParseAddr("192.0.2.53")},
		Egress: netpolicy.Egress{Limited: true, Allowed: place("192.0.2.0/24", 80), Denied: place("192.0.2.2/32", 0)},
	}}
	kerneltest.Reconcile(t, b.ensure)
	client.WantReply("tcp", "192.0.2.1:80", "10.0.1.2")
	client.WantReply("tcp", "192.0.2.53:53", "10.0.1.2")
	b.ns.WantReply("tcp", "10.0.1.2:81", "10.0.1.1") // replies are not limited
	b.containers["web"].WantReply("tcp", "192.0.2.2:81", "10.0.1.3")
	client.WantNoReply("tcp", "192.0.2.1:81")
	client.WantNoReply("tcp", "192.0.2.2:80")
	client.WantNoReply("tcp", "10.0.1.3:80")
	if diff := cmp.Diff([]string{"10.0.1.2 > 192.0.2.1:81/6", "10.0.1.2 > 192.0.2.2:80/6"}, b.refusals()); diff != "" {
		t.Errorf("refusals (-want +got):\n%s", diff)
	}

	b.plan.Egress = nil
	kerneltest.Reconcile(t, b.ensure)
	if got := b.ns.Rules(); got != "" {
		t.Errorf("rules are left without any limited container:\n%s", got)
	}
}

// After a failure, the fast path is not tried again for a while, and nftables enforces the policies.
func TestFastPathFailure(t *testing.T) {
	b := newBridged(t)
	kerneltest.Require(t, "tc")
	// Another program's filter occupies the place of the fast path's.
	b.ns.Run("tc qdisc add dev pweb clsact; tc filter add dev pweb ingress priority 1 protocol all bpf bytecode '1,6 0 0 0'")
	bridge, err := b.ns.Handle.LinkByName("br0")
	if err != nil {
		t.Fatal(err)
	}
	attempts := 0
	list := func() []fastpath.Port {
		attempts++
		return []fastpath.Port{{Link: "pweb", Addr: b.ports[1].Addr, Segment: kernel.Segment{Bridge: bridge.Attrs().Index}}}
	}
	b.SyncFastPath(b.sw, list, true)
	if attempts != 0 {
		t.Error("the fast path was tried without a closed network")
	}
	b.allowWebFrom("client")
	for range 2 {
		b.SyncFastPath(b.sw, list, true)
	}
	if attempts != 1 {
		t.Errorf("%d attempts, want 1", attempts)
	}
	b.containers["client"].WantReply("tcp", "10.0.1.3:80", "10.0.1.2")
	b.containers["other"].WantNoReply("tcp", "10.0.1.3:80")
}
