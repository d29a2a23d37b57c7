package mesh

import (
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel/kerneltest"
	"github.com/skep-dev/skep/internal/worker/dataplane/local"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

const (
	ingressVNI = 4096
	// entryAddr is the node's address in the ingress network, which tasks see for masqueraded clients.
	entryAddr = "10.0.0.200"
)

// node is a host at 192.0.2.1 with a mesh, a client at 192.0.2.2, and a task at 10.0.0.3 that serves port 80.
type node struct {
	*Mesh

	t                      *testing.T
	host, client, task, sw *kerneltest.Namespace
	plan                   Plan
	takenPorts             int
}

func newNode(t *testing.T) *node {
	t.Helper()
	n := &node{t: t, host: kerneltest.New(t), client: kerneltest.New(t), task: kerneltest.New(t), sw: kerneltest.New(t)}
	n.host.Link("uplink", n.client)
	n.host.Run("ip addr add 192.0.2.1/24 dev uplink")
	n.client.Run("ip addr add 192.0.2.2/24 dev eth0")
	n.sw.Do(kernel.BridgesOnly)
	n.sw.Link("task", n.task)
	n.sw.Run("ip link add br0 up type bridge; ip link set task master br0")
	n.task.Run("ip addr add 10.0.0.3/24 dev eth0; ip neighbour add " + entryAddr + " lladdr 02:42:0a:00:00:c8 dev eth0")
	n.task.Serve("tcp4", ":80")
	n.task.Serve("udp4", ":80")
	bridge, err := n.sw.Handle.LinkByName("br0")
	if err != nil {
		t.Fatal(err)
	}
	sw := kernel.NewSwitch(n.sw.Space, n.host.Handle)
	sw.Links[ingressVNI] = kernel.Segment{Bridge: bridge.Attrs().Index}

	hop := netip.MustParseAddr("172.30.0.2")
	n.plan = Plan{
		State: netplan.NewState(), Local: netip.MustParsePrefix("172.30.0.1/16"), Hop: hop, Switch: sw,
		Claim: func() (netip.Addr, error) { return hop, nil }, MTU: func() (int, error) { return 1450, nil },
	}
	n.plan.State.Merge(&skepv1.NetworkUpdate{
		Complete: true, Node: &skepv1.LocalNode{Id: "node", DataAddr: "192.0.2.1", IngressAddr: entryAddr + "/24"},
		Networks: []*skepv1.OverlayNetwork{{
			Id: "ingress", Name: "ingress", Ingress: true, Subnets: []*skepv1.OverlaySubnet{{Subnet: "10.0.0.0/24", Vni: ingressVNI}},
		}},
		Endpoints: []*skepv1.OverlayEndpoint{webTask(false)}, Services: web(8080),
	})

	log, path := slog.New(slog.DiscardHandler), filepath.Join(t.TempDir(), "mesh")
	router := local.NewRouter(n.host.Space, "skep0", log, LinkName("skep0"))
	n.Mesh = New(n.host.Space, "skep0", path, local.NewPorts(n.host.Space, log), router, log, func(ports int) { n.takenPorts = ports })
	t.Cleanup(func() {
		n.reserved.Close()
		n.Close()
		if err := kernel.RemoveNamespace(path); err != nil {
			t.Error(err)
		}
	})
	kerneltest.Reconcile(t, n.ensure)
	return n
}

func webTask(keepsSource bool) *skepv1.OverlayEndpoint {
	return &skepv1.OverlayEndpoint{
		Key: &skepv1.EndpointKey{NetworkId: "ingress", TaskId: "web.1"}, ServiceId: "web", NodeId: "node", NodeAddr: "192.0.2.1",
		Addresses: []string{"10.0.0.3/24"}, Routable: true, KeepsSource: keepsSource,
	}
}

// web returns the task's service, which publishes ports for TCP and UDP.
func web(ports ...uint32) []*skepv1.BalancedService {
	s := &skepv1.BalancedService{Id: "web", Name: "web", Virtual: true}
	for _, p := range ports {
		for _, protocol := range []uint32{unix.IPPROTO_TCP, unix.IPPROTO_UDP} {
			s.Ports = append(s.Ports, &skepv1.MeshPort{Protocol: protocol, Target: 80, Published: p})
		}
	}
	return []*skepv1.BalancedService{s}
}

func (n *node) ensure(x *kernel.Report) error { return n.Ensure(n.plan, x) }

// update applies an incremental update, and checks that a full comparison agrees with the result.
func (n *node) update(u *skepv1.NetworkUpdate) {
	n.t.Helper()
	p := n.plan.State.Merge(u)
	if err := n.Update(n.plan, p.Publish, p.Keep); err != nil {
		n.t.Fatal(err)
	}
	if got := kerneltest.Differences(n.t, n.ensure); got != "" && n.takenPorts == 0 {
		n.t.Errorf("after an update, a check found %q", got)
	}
}

// inMesh returns a script that runs command in the mesh's namespace.
func (n *node) inMesh(command string) string {
	return fmt.Sprintf("nsenter --net=%q %s", n.path, command)
}

func TestUpdate(t *testing.T) {
	n := newNode(t)
	n.client.WantReply("tcp", "192.0.2.1:8080", entryAddr)
	n.client.WantReply("udp", "192.0.2.1:8080", entryAddr)
	n.host.WantReply("tcp", "127.0.0.1:8080", entryAddr)

	n.update(&skepv1.NetworkUpdate{Services: web(8081)})
	n.client.WantNoReply("tcp", "192.0.2.1:8080")
	n.client.WantReply("tcp", "192.0.2.1:8081", entryAddr)
	n.host.Serve("tcp", "0.0.0.0:8080") // no longer reserved

	n.update(&skepv1.NetworkUpdate{RemovedEndpoints: []*skepv1.EndpointKey{webTask(false).GetKey()}})
	n.client.WantNoReply("tcp", "192.0.2.1:8081")

	n.host.Run("nft flush ruleset") // the incremental change fails, so all rules are rewritten
	n.update(&skepv1.NetworkUpdate{Services: web(8081, 8082), Endpoints: []*skepv1.OverlayEndpoint{webTask(false)}})
	n.client.WantReply("tcp", "192.0.2.1:8081", entryAddr)
	n.client.WantReply("tcp", "192.0.2.1:8082", entryAddr)
}

// A neighbour that routes through the node must reach neither the mesh nor the ingress network directly.
func TestOnlyPublishedPortsAreForwarded(t *testing.T) {
	n := newNode(t)
	n.client.Run("ip route add default via 192.0.2.1")
	n.host.Run("ip route add 10.0.0.0/24 via 172.30.0.2")
	n.client.WantNoReply("tcp", "172.30.0.2:8080")
	n.client.WantNoReply("tcp", "10.0.0.3:80")
}

func TestClientAddressIsPreserved(t *testing.T) {
	n := newNode(t)
	if err := ProbeReturnPath(kerneltest.New(t).NS); err != nil {
		t.Skipf("the kernel cannot preserve client addresses: %v", err)
	}
	n.task.Run("ip link add eth1 up type veth peer name other; ip link set other up; " +
		"ip addr add 172.30.0.5/16 dev eth1; ip route add default via 172.30.0.1")
	a := NewReturnPath(Task{Interface: "eth0", Subnet: netip.MustParsePrefix("10.0.0.0/24"), Local: netip.MustParseAddr("172.30.0.5")})
	ensure := func(x *kernel.Report) error { return a.Ensure(n.task.NS, n.task.Handle, x, "task") }
	kerneltest.Reconcile(t, ensure)
	n.update(&skepv1.NetworkUpdate{Endpoints: []*skepv1.OverlayEndpoint{webTask(true)}})
	n.client.WantReply("udp", "192.0.2.1:8080", "192.0.2.2")
	n.host.WantReply("tcp", "127.0.0.1:8080", entryAddr) // the node's own addresses are reused on other nodes
	for _, c := range []struct{ damage, want string }{
		{"ip rule del priority 91", "the rule for"},
		{"ip route flush table 91", "the route for"},
		{"ip neighbour del " + viaEntry.String() + " dev eth0", "the next hop"},
		{"nft delete table netdev skep_mesh", "table skep_mesh is missing"},
	} {
		n.task.Run(c.damage)
		kerneltest.WantRepair(t, ensure, c.want)
		n.client.WantReply("tcp", "192.0.2.1:8080", "192.0.2.2")
	}
	n.update(&skepv1.NetworkUpdate{Endpoints: []*skepv1.OverlayEndpoint{webTask(false)}})
	n.client.WantReply("tcp", "192.0.2.1:8080", entryAddr)
}

func TestMeshIsRepaired(t *testing.T) {
	kerneltest.Require(t, "nsenter")
	n := newNode(t)
	for _, c := range []struct {
		in           *kerneltest.Namespace
		damage, want string
	}{
		{n.host, "ip link del ing0", "link ing0 is missing"},
		{n.host, "ip link set ing0 down", "ing0 is down"},
		{n.host, "ip link set ing0 address 02:00:00:00:00:01", "link ing0 is missing"},
		{n.host, "ip neighbour del 172.30.0.2 dev ing0", "172.30.0.2"},
		{n.host, "ip route del 172.30.0.2", "the route to 172.30.0.2 is missing"},
		{n.host, n.inMesh("ip route del default"), "172.30.0.1 is missing"},
		{n.host, n.inMesh("ip addr flush dev ingress"), "ingress has no address 10.0.0.200/24"},
		{n.host, n.inMesh("nft flush chain skep_ports port_6_8080"), "rules of chain port_6_8080"},
		{n.sw, "ip link set ingress nomaster", "link is not in its bridge"},
		{n.sw, "ip link del ingress", "ingress network is missing"},
	} {
		c.in.Run(c.damage)
		kerneltest.WantRepair(t, n.ensure, c.want)
		n.client.WantReply("tcp", "192.0.2.1:8080", entryAddr)
	}
	if err := kernel.RemoveNamespace(n.path); err != nil {
		t.Fatal(err)
	}
	kerneltest.WantRepair(t, n.ensure, "its namespace is missing")
	n.client.WantReply("tcp", "192.0.2.1:8080", entryAddr)
}

func TestPortConflicts(t *testing.T) {
	n := newNode(t)
	n.host.Serve("udp4", ":9000")
	binding := []runtime.PortBinding{{Protocol: "tcp", HostPort: 9000, ContainerPort: 80}}
	if _, _, err := n.reserved.Reserve("0123456789abcdef", netip.MustParseAddr("172.30.0.9"), binding); err != nil {
		t.Fatal(err)
	}
	n.update(&skepv1.NetworkUpdate{Services: web(8080, 9000)})
	got := n.Taken()
	if len(got) != 2 || n.takenPorts != 2 || got[0] != "container 0123456789ab has 9000/tcp" ||
		!strings.HasSuffix(got[1], fmt.Sprintf("(process %d) has 9000/udp", os.Getpid())) {
		t.Errorf("Taken() = %q, metric %d; want the container and this process", got, n.takenPorts)
	}
	n.client.WantReply("udp", "192.0.2.1:9000", "192.0.2.2") // the listener keeps its traffic

	n.reserved.Release("0123456789abcdef")
	kerneltest.Reconcile(t, n.ensure)
	n.client.WantReply("tcp", "192.0.2.1:9000", entryAddr)

	n.update(&skepv1.NetworkUpdate{Services: web(8080)})
	kerneltest.Reconcile(t, n.ensure)
	if got := n.Taken(); len(got) != 0 || n.takenPorts != 0 {
		t.Errorf("after the port was unpublished, Taken() = %q, metric %d", got, n.takenPorts)
	}
}

func TestPortsYieldToTheSwarm(t *testing.T) {
	n := newNode(t)
	n.Avoid([]runtime.PortBinding{{Protocol: "udp", HostPort: 8080}})
	if !n.ReleaseTCP(8080) || n.ReleaseTCP(8081) {
		t.Error("ReleaseTCP must report true for 8080 only")
	}
	n.host.Serve("udp4", ":8080")
	n.host.Serve("tcp4", ":8080")
	kerneltest.Reconcile(t, n.ensure)
	n.client.WantReply("udp", "192.0.2.1:8080", "192.0.2.2")
	n.client.WantReply("tcp", "192.0.2.1:8080", "192.0.2.2")
}

func TestPlanErrors(t *testing.T) {
	n := newNode(t)
	failed := errors.New("injected failure")
	noMTU, noHop := n.plan, n.plan
	noMTU.MTU = func() (int, error) { return 0, failed }
	noHop.Claim = func() (netip.Addr, error) { return netip.Addr{}, failed }
	for name, p := range map[string]Plan{"MTU": noMTU, "Claim": noHop} {
		if err := n.Ensure(p, &kernel.Report{Repair: true}); !errors.Is(err, failed) {
			t.Errorf("%s fails: got %v", name, err)
		}
		n.client.WantReply("tcp", "192.0.2.1:8080", entryAddr)
	}
}

func TestRefusedMeshIsRemoved(t *testing.T) {
	n := newNode(t)
	n.plan.Refused = errors.New("encryption is not supported")
	if got := kerneltest.Differences(t, n.ensure); !strings.Contains(got, n.plan.Refused.Error()) {
		t.Errorf("a check found %q, want the reason", got)
	}
	n.client.WantReply("tcp", "192.0.2.1:8080", entryAddr) // a check changes nothing
	kerneltest.Reconcile(t, n.ensure)
	left := n.host.Run("ip -brief link; nft list tables") + n.sw.Run("ip -brief link")
	if strings.Contains(left, "ing0") || strings.Contains(left, "ingress") || strings.Contains(left, n.HostTable()) || kernel.Pinned(n.path) {
		t.Errorf("left behind (namespace: %v):\n%s", kernel.Pinned(n.path), left)
	}
	n.host.Serve("tcp4", ":8080") // no longer reserved
}

func TestArrivalsFromDockerEngines(t *testing.T) {
	task, engine := kerneltest.New(t), kerneltest.New(t)
	task.Link("ingress", engine)
	task.Run("ip addr add 10.0.0.3/24 dev ingress")
	engine.Run("ip addr add 10.0.0.2/24 dev eth0")
	task.Serve("tcp4", ":80")
	ports := []netplan.Published{{Protocol: unix.IPPROTO_TCP, Published: 8080, Target: 80}}
	own, from := netip.MustParseAddr("10.0.0.3"), netip.MustParseAddr("10.0.0.2")
	a := NewArrivals()
	apply := func(engine netip.Addr) {
		t.Helper()
		kerneltest.Reconcile(t, func(x *kernel.Report) error {
			return a.Apply(task.NS, ArrivalRules("ingress", own, []netip.Addr{engine}, ports), x, "task")
		})
	}
	apply(from)
	engine.WantReply("tcp", "10.0.0.3:8080", "10.0.0.2")
	apply(netip.MustParseAddr("10.0.0.9")) // the sender is a Skep node now
	engine.WantNoReply("tcp", "10.0.0.3:8080")

	var restarted Arrivals
	if err := restarted.Clear(task.NS, ArrivalRules("ingress", own, nil, nil)); err != nil || task.Rules() != "" {
		t.Errorf("Clear() = %v and left the rules of the previous process:\n%s", err, task.Rules())
	}
}
