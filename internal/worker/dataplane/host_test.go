package dataplane

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/moby/moby/api/types/network"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// publishing attaches a container that publishes its port 80 on the host, by TCP and UDP, and returns its namespace.
func (l *lab) publishing(n *labNode, id string, port uint16, overlays ...string) string {
	l.t.Helper()
	req := runtime.SandboxRequest{ContainerID: id, Name: id, Mode: "bridge", Ports: []runtime.PortBinding{
		{Protocol: "tcp", ContainerPort: 80, HostPort: port}, {Protocol: "udp", ContainerPort: 80, HostPort: port},
	}}
	for _, o := range overlays {
		req.Overlays = append(req.Overlays, overlayOf(n, o))
	}
	s, err := n.Attach(l.t.Context(), req)
	if err != nil {
		l.t.Fatal(err)
	}
	return s.NetNS
}

// serveBulk returns each of the first bulkSize bytes that a TCP client sends to port 80.
func serveBulk(t *testing.T, path string) {
	t.Helper()
	var listener net.Listener
	if err := kernel.WithinPath(path, func(netns.NsHandle) (err error) { listener, err = net.Listen("tcp4", ":80"); return err }); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	go func() {
		for {
			c, err := listener.Accept()
			if err != nil {
				return
			}
			_, _ = io.CopyN(c, c, bulkSize)
			_ = c.Close()
		}
	}()
}

const bulkSize = 20_000

// wantBulk fails unless full-sized segments pass in both directions between a namespace and a serveBulk.
func wantBulk(t *testing.T, what, path, to string) {
	t.Helper()
	c, err := dialIn(path, "tcp4", to)
	if err != nil {
		t.Errorf("%s: %v", what, err)
		return
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(2 * time.Second))
	_, _ = c.Write(make([]byte, bulkSize))
	if n, err := io.ReadFull(c, make([]byte, bulkSize)); err != nil {
		t.Errorf("%s: %d of %d bytes came back: %v", what, n, bulkSize, err)
	}
}

// limitPath makes a host on the wire drop packets above a size in both directions, without any ICMP.
func limitPath(t *testing.T, path string, size int) {
	t.Helper()
	shell(t, path, fmt.Sprintf(`ip link set eth0 gso_max_segs 1; nft -f - <<E
table inet path {
	chain in { type filter hook input priority 0; meta l4proto icmp drop; tcp flags syn tcp option maxseg size > %d drop; }
	chain out { type filter hook output priority 0; meta length > %d drop; }
}
E`, size-40, size))
}

func mtuOf(t *testing.T, path, name string) (mtu int) {
	t.Helper()
	err := kernel.WithinPath(path, func(netns.NsHandle) error {
		link, err := netlink.LinkByName(name)
		if err == nil {
			mtu = link.Attrs().MTU
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return mtu
}

// TestHostMTU: containers exchange large amounts of data over a path with a small MTU that sends no ICMP.
func TestHostMTU(t *testing.T) {
	needs(t, "nft", "ip")
	l := newLab(t, 1)
	n := l.nodes[0]
	far := l.host("far", l.at(9))
	serveBulk(t, far)
	limitPath(t, far, 1400)
	shell(t, n.path, "ip link set eth0 mtu 1400")
	networks := nets()
	networks[0].Mtu = 1500 // more than the host has
	l.applyAll(&skepv1.NetworkUpdate{
		Complete: true, Networks: networks, Services: []*skepv1.BalancedService{web(8080)},
		Endpoints: append(l.ingressEndpoints(), kept(n, "web.1", "10.0.0.3")),
	})
	plain, task := l.publishing(n, "plain", 8081), l.publishing(n, "web.1", 8082, "ingress=10.0.0.3")
	serveBulk(t, plain)
	serveBulk(t, task)
	farAddr := l.at(9).String() + ":80"
	works := func(when string) {
		t.Helper()
		wantBulk(t, when+", from a container", plain, farAddr)
		wantBulk(t, when+", from a task", task, farAddr)
		for _, port := range []string{":8080", ":8081", ":8082"} {
			wantBulk(t, when+", at port "+port, far, n.addr.String()+port)
		}
	}
	works("without a default route")

	for _, step := range []struct {
		script           string
		configured, want int
	}{
		{"ip route add default via 192.0.2.9", 0, 1400},
		{"ip route change default via 192.0.2.9 mtu 1380", 0, 1380},
		{"true", 1300, 1300},
	} {
		shell(t, n.path, step.script)
		n.Configure(Settings{MTU: step.configured})
		n.check(t.Context())
		fresh := l.attach(n, fmt.Sprint("fresh", step.want)).NetNS
		if got := [3]int{
			mtuOf(t, plain, "eth0"), mtuOf(t, task, "eth1"), mtuOf(t, fresh, "eth0"),
		}; got != [3]int{step.want, step.want, step.want} {
			t.Errorf("after %q with mtu=%d, containers have the MTUs %v, want %d", step.script, step.configured, got, step.want)
		}
		works(step.script)
		l.wantClean()
	}
}

// A network's MTU option also applies to egress traffic, for which the host does not know the path MTU.
func TestNetworkMTU(t *testing.T) {
	needs(t, "nft", "ip")
	l := newLab(t, 1)
	n := l.nodes[0]
	far := l.host("far", l.at(9))
	serveBulk(t, far)
	limitPath(t, far, 1300)
	if _, err := n.CreateBridge(t.Context(),
		network.CreateRequest{Name: "small", Options: map[string]string{netspec.MTUOption: "1300"}}); err != nil {
		t.Fatal(err)
	}
	l.attach(n, "connected later")
	for _, id := range []string{"new", "connected later"} {
		wantBulk(t, id, l.attachTo(n, id, runtime.OverlayRequest{Name: "small"}), l.at(9).String()+":80")
	}
	l.wantClean()
}

// Tasks reach each other only at the host-mode ports of their node, with or without bridge netfilter.
func TestHostPortsFromTasks(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	for _, value := range []string{"0", "1"} {
		for _, closed := range []bool{false, true} {
			t.Run(fmt.Sprintf("bridge-nf-call-iptables=%s,closed=%t", value, closed), func(t *testing.T) {
				t.Parallel()
				l := newLab(t, 1)
				n := l.nodes[0]
				err := kernel.WithinPath(n.path, func(netns.NsHandle) error { return kernel.Sysctl("net/bridge/bridge-nf-call-iptables", value) })
				if err != nil && value == "1" {
					t.Skipf("needs the module br_netfilter: %v", err)
				}
				networks := nets()
				networks[1].Closed = closed
				l.applyAll(&skepv1.NetworkUpdate{Complete: true, Networks: networks, Endpoints: l.ingressEndpoints()})
				app := l.attach(n, "app", "n2=10.0.1.4")
				proxy, other := l.publishing(n, "proxy", 8080, "n1=10.0.1.3"), l.publishing(n, "other", 8081, "n2=10.0.1.5")
				echo(t, proxy, 80, "proxy")
				echo(t, app.NetNS, 80, "app")
				for _, from := range []string{app.NetNS, proxy, other, l.attach(n, "plain").NetNS} {
					for _, protocol := range []string{"tcp4", "udp4"} {
						wantWho(t, from, protocol, n.addr.String()+":8080", "proxy", "172.30.0.1")
					}
				}
				direct := n.state.Leases["proxy"].Addr.String() + ":80"
				wantNoReply(t, app.NetNS, direct, "without a common network")
				wantNoReply(t, other, direct, "without a common network")
				wantNoReply(t, proxy, app.Endpoint.IPAddress.String()+":80", "without a common network")
				l.wantClean()
			})
		}
	}
}

// TestSteadyUDPSender: a sender that keeps its socket reaches each container that publishes the port in turn.
func TestSteadyUDPSender(t *testing.T) {
	l := newLab(t, 1)
	n := l.nodes[0]
	l.attach(n, "first") // from here on the node tracks connections
	c, err := dialIn(l.host("far", l.at(9)), "udp4", n.addr.String()+":8080")
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for _, id := range []string{"one", "two"} {
		if name, _, err := whoOver(c); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Fatalf("%q answers at a port that is not published: %v", name, err)
		}
		echo(t, l.publishing(n, id, 8080), 80, id)
		if name, _, err := whoOver(c); name != id {
			t.Errorf("%q answers, want %s: %v", name, id, err)
		}
		if err := n.Detach(t.Context(), id); err != nil {
			t.Fatal(err)
		}
	}
}

// needs skips a test if a program is not installed.
func needs(t *testing.T, programs ...string) {
	t.Helper()
	for _, name := range programs {
		if _, err := exec.LookPath(name); err != nil {
			t.Skipf("needs %s: make deps-unit", name)
		}
	}
}
