package dataplane

import (
	"net/netip"
	"testing"

	"github.com/moby/moby/api/types/network"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// TestICC: the setting separates containers that already run, and leaves them each other's published ports.
func TestICC(t *testing.T) {
	l := newLab(t, 1)
	n := l.nodes[0]
	client := l.attach(n, "client").NetNS
	echo(t, l.publishing(n, "server", 8080), 80, "server")
	direct, own := n.state.Leases["server"].Addr.String()+":80", n.state.Leases["client"].Addr.String()
	wantWho(t, client, "tcp4", direct, "server", own)
	n.Configure(Settings{NoICC: true})
	n.check(t.Context())
	wantNoReply(t, client, direct, "with icc=false")
	wantNoReply(t, l.attach(n, "new").NetNS, direct, "with icc=false")
	wantWho(t, client, "tcp4", n.addr.String()+":8080", "server", "172.30.0.1")
	n.Configure(Settings{})
	n.check(t.Context())
	wantWho(t, client, "tcp4", direct, "server", own)
	l.wantClean()
}

// TestDefaultNetworkOptions: networks get the daemon's options unless they set their own.
func TestDefaultNetworkOptions(t *testing.T) {
	l := newLab(t, 1)
	n, far := l.nodes[0], l.host("far", l.at(9))
	n.Configure(Settings{
		OverlayMTU: 1380, BridgeOptions: map[string]string{
			netspec.MTUOption: "1300", netspec.ICCOption: "false", netspec.HostBindingOption: "127.0.0.1",
		},
	})
	l.applyAll(&skepv1.NetworkUpdate{Complete: true, Networks: nets()})
	if got := mtuOf(t, l.attach(n, "task", "n1=10.0.1.3").NetNS, "eth0"); got != 1330 {
		t.Errorf("an overlay network has MTU %d", got)
	}
	if _, err := n.CreateBridge(t.Context(),
		network.CreateRequest{Name: "own", Options: map[string]string{netspec.MTUOption: "1200"}}); err != nil {
		t.Fatal(err)
	}
	s, err := n.Attach(t.Context(), runtime.SandboxRequest{
		ContainerID: "server", Overlays: []runtime.OverlayRequest{{Name: "own"}},
		Ports: []runtime.PortBinding{
			{Protocol: "tcp", ContainerPort: 80, HostIP: netip.IPv4Unspecified(), HostPort: 8080, DefaultIP: true},
			{Protocol: "tcp", ContainerPort: 80, HostIP: netip.IPv4Unspecified(), HostPort: 8081},
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	echo(t, s.NetNS, 80, "server")
	if got := mtuOf(t, s.NetNS, "eth0"); got != 1200 {
		t.Errorf("a network with its own MTU has %d", got)
	}
	wantWho(t, n.path, "tcp4", "127.0.0.1:8080", "server", "172.30.0.1")
	wantWho(t, far, "tcp4", n.addr.String()+":8081", "server", l.at(9).String())
	wantNoReply(t, far, n.addr.String()+":8080", "with a default address")
	wantNoReply(t, l.attachTo(n, "client", runtime.OverlayRequest{Name: "own"}), s.Overlays["own"].IPAddress.String()+":80",
		"with enable_icc=false")
	l.wantClean()
}
