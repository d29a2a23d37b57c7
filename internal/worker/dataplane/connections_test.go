package dataplane

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

// connect returns both ends of a connection without keepalives to a port of a namespace, which is reached at an address.
func connect(t *testing.T, from, at, to, port string) (client, server net.Conn) {
	t.Helper()
	var listener net.Listener
	err := kernel.WithinPath(to, func(netns.NsHandle) (err error) {
		listener, err = (&net.ListenConfig{KeepAlive: -1}).Listen(t.Context(), "tcp", ":"+port)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	client, err = dialIn(from, "tcp", at)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close() })
	if err := client.(*net.TCPConn).SetKeepAlive(false); err != nil {
		t.Fatal(err)
	}
	server, err = listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = server.Close() })
	return client, server
}

// powerOff makes a node silent.
func (l *lab) powerOff(n *labNode) {
	l.t.Helper()
	err := kernel.WithinPath(l.wire, func(netns.NsHandle) error {
		link, err := netlink.LinkByName("w-" + n.id)
		if err != nil {
			return err
		}
		return netlink.LinkSetDown(link)
	})
	if err != nil {
		l.t.Fatal(err)
	}
}

func (l *lab) removeEndpoint(network, task string) {
	l.t.Helper()
	l.applyAll(&skepv1.NetworkUpdate{RemovedEndpoints: []*skepv1.EndpointKey{{NetworkId: network, TaskId: task}}})
}

// wantReset fails unless a connection ends although nothing is written to it.
func wantReset(t *testing.T, what string, c net.Conn) {
	t.Helper()
	_ = c.SetReadDeadline(time.Now().Add(10 * time.Second))
	if _, err := c.Read(make([]byte, 1)); err == nil || os.IsTimeout(err) {
		t.Errorf("%s still waits: %v", what, err)
	}
}

// wantRest fails unless a connection delivers a number of bytes, and then the end of file.
func wantRest(t *testing.T, c net.Conn, size int) {
	t.Helper()
	_ = c.SetReadDeadline(time.Now().Add(30 * time.Second))
	if n, err := io.Copy(io.Discard, c); n != int64(size) || err != nil {
		t.Errorf("read %d of %d bytes: %v", n, size, err)
	}
}

func wantOpen(t *testing.T, from, to net.Conn) {
	t.Helper()
	_ = to.SetReadDeadline(time.Now().Add(10 * time.Second))
	_, _ = from.Write([]byte{0})
	if _, err := to.Read(make([]byte, 1)); err != nil {
		t.Errorf("the connection has ended: %v", err)
	}
}

// pair is a lab with the task "near" on the first node and "far" on the second. far is the only task of the service web,
// whose port 80 is published as 8080. "spare" is the endpoint of a third task.
func pair(t *testing.T) (l *lab, near, far string) {
	t.Helper()
	l = newLab(t, 2)
	a, b := l.nodes[0], l.nodes[1]
	l.applyAll(&skepv1.NetworkUpdate{
		Complete: true, Networks: nets(), Services: []*skepv1.BalancedService{web(8080)},
		Endpoints: append(l.ingressEndpoints(), endpointOf(a, "n1", "near", "", "10.0.1.2", true),
			endpointOf(b, "n1", "far", "s1", "10.0.1.4", true), kept(b, "far", "10.0.0.4"), endpointOf(b, "n1", "spare", "", "10.0.1.5", true)),
	})
	return l, l.attach(a, "near", "n1=10.0.1.2").NetNS, l.attach(b, "far", "ingress=10.0.0.4", "n1=10.0.1.4").NetNS
}

func TestConnectionsOfALostTaskEndAtBothEnds(t *testing.T) {
	// A sandbox begins to record its peers when the first endpoint goes, which is before or after it has met the task.
	for _, recording := range []string{"never", "before", "after", "flushed"} {
		t.Run(recording, func(t *testing.T) {
			l, near, far := pair(t)
			if recording == "before" || recording == "flushed" {
				l.removeEndpoint("n1", "spare")
			}
			byVIP, _ := connect(t, near, "10.0.1.100:80", far, "80")
			byAddress, _ := connect(t, near, "10.0.1.4:80", far, "80")
			_, server := connect(t, far, "10.0.1.2:5432", near, "5432")
			switch recording {
			case "after":
				l.removeEndpoint("n1", "spare")
			case "flushed":
				if err := kernel.WithinPath(near, peerRules(nftables.TableFamilyIPv4, nil).Remove); err != nil {
					t.Fatal(err)
				}
			}
			l.powerOff(l.nodes[1])
			l.removeEndpoint("n1", "far")
			wantReset(t, "the client of the VIP", byVIP)
			wantReset(t, "the client of the task's address", byAddress)
			wantReset(t, "the server", server)
		})
	}
}

func TestServerOfALostTaskIsItsOnlyPeer(t *testing.T) {
	l, near, far := pair(t)
	l.removeEndpoint("n1", "spare")
	_, server := connect(t, far, "10.0.1.2:5432", near, "5432")
	l.powerOff(l.nodes[1])
	l.removeEndpoint("n1", "far")
	wantReset(t, "the server", server)
}

func TestMeshClientsOfALostTaskAreReset(t *testing.T) {
	for _, replaced := range []bool{false, true} {
		l, near, far := pair(t)
		a := l.nodes[0]
		external, _ := connect(t, l.host("outside", netip.MustParseAddr("192.0.2.50")), "192.0.2.1:8080", far, "80")
		container, _ := connect(t, near, "192.0.2.1:8080", far, "80")
		host, _ := connect(t, a.path, "127.0.0.1:8080", far, "80")
		l.powerOff(l.nodes[1])
		if replaced {
			l.applyAll(&skepv1.NetworkUpdate{Endpoints: []*skepv1.OverlayEndpoint{kept(a, "next", "10.0.0.5")}})
			echo(t, l.attach(a, "next", "ingress=10.0.0.5").NetNS, 80, "next")
		}
		l.removeEndpoint("ingress", "far")
		wantReset(t, "the external client", external)
		wantReset(t, "the container", container)
		wantReset(t, "the client on the node", host)
	}
}

// A server that shuts down resets the connections with an unread request, and their ports are free again at once.
func TestPortOfAResetConnectionReachesAnotherTask(t *testing.T) {
	l, near, far := pair(t)
	a := l.nodes[0]
	clients := map[string]string{"192.0.2.1:8080": l.host("outside", netip.MustParseAddr("192.0.2.50")), "10.0.1.100:80": near}
	ports := map[string]net.Addr{}
	next := l.attach(a, "next", "ingress=10.0.0.6", "n1=10.0.1.6").NetNS
	for at, from := range clients {
		client, server := connect(t, from, at, far, "80")
		if err := errors.Join(server.(*net.TCPConn).SetLinger(0), server.Close()); err != nil {
			t.Fatal(err)
		}
		wantReset(t, at, client)
		ports[at] = client.LocalAddr()
		_ = client.Close()
	}
	echo(t, next, 80, "next")
	l.applyAll(&skepv1.NetworkUpdate{
		Endpoints:        []*skepv1.OverlayEndpoint{kept(a, "next", "10.0.0.6"), endpointOf(a, "n1", "next", "s1", "10.0.1.6", true)},
		RemovedEndpoints: []*skepv1.EndpointKey{{NetworkId: "ingress", TaskId: "far"}, {NetworkId: "n1", TaskId: "far"}},
	})
	for at, from := range clients {
		err := kernel.WithinPath(from, func(netns.NsHandle) error {
			c, err := (&net.Dialer{LocalAddr: ports[at], Timeout: 3 * time.Second}).DialContext(t.Context(), "tcp", at)
			if err != nil {
				return err
			}
			return c.Close()
		})
		if err != nil {
			t.Error(err)
		}
	}
}

func TestUnroutableTaskKeepsItsConnections(t *testing.T) {
	l, near, far := pair(t)
	client, server := connect(t, near, "10.0.1.100:80", far, "80")
	l.applyAll(&skepv1.NetworkUpdate{Endpoints: []*skepv1.OverlayEndpoint{endpointOf(l.nodes[1], "n1", "far", "s1", "10.0.1.4", false)}})
	l.removeEndpoint("n1", "spare")
	wantOpen(t, client, server)
	wantOpen(t, server, client)
}

// The peers of a task begin to read only after it has sent more than they buffer, and has exited.
func TestClosedConnectionsLoseNoData(t *testing.T) {
	l, near, far := pair(t)
	b := l.nodes[1]
	const small, large = 1000, 300_000
	send := func(c net.Conn, size int) {
		_ = c.(*net.TCPConn).SetWriteBuffer(large)
		if _, err := c.Write(make([]byte, size)); err != nil {
			t.Fatal(err)
		}
		_ = c.Close()
	}
	byVIP, own := connect(t, near, "10.0.1.100:80", far, "80")
	send(own, small)
	external, own := connect(t, l.host("outside", netip.MustParseAddr("192.0.2.50")), "192.0.2.1:8080", far, "80")
	send(own, small)
	own, server := connect(t, far, "10.0.1.2:5432", near, "5432")
	send(own, small)
	own, slow := connect(t, far, "10.0.1.2:5432", near, "5432")
	send(own, large)

	var reader sync.WaitGroup
	reader.Go(func() {
		time.Sleep(time.Second)
		wantRest(t, slow, large)
	})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	b.AwaitDelivery(ctx, "far")
	if err := errors.Join(ctx.Err(), b.Detach(ctx, "far")); err != nil {
		t.Error(err)
	}
	l.removeEndpoint("n1", "far")
	l.removeEndpoint("ingress", "far")
	reader.Wait()
	for _, c := range []net.Conn{byVIP, external, server} {
		var pending int
		raw, _ := c.(*net.TCPConn).SyscallConn()
		_ = raw.Control(func(fd uintptr) { pending, _ = unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_ERROR) })
		if pending != 0 { // which a program that polls sees before the data
			t.Errorf("%s has the error %v", c.LocalAddr(), unix.Errno(pending))
		}
		wantRest(t, c, small)
	}
}

// A node can start a task before it learns that the former owner of its address is gone.
func TestNewOwnerOfAnAddressKeepsItsConnections(t *testing.T) {
	l, near, _ := pair(t)
	client, server := connect(t, l.attach(l.nodes[0], "next", "n1=10.0.1.5").NetNS, "10.0.1.2:5432", near, "5432")
	l.removeEndpoint("n1", "spare")
	wantOpen(t, client, server)
}

func TestOnlyPeersOfARemovedTaskAreSwept(t *testing.T) {
	l, near, far := pair(t)
	a := l.nodes[0]
	connect(t, l.attach(a, "other", "n1=10.0.1.3").NetNS, "10.0.1.2:5432", near, "5432")
	connect(t, near, "10.0.1.100:80", far, "80")
	l.removeEndpoint("n1", "spare")
	for _, want := range []int{1, 0} {
		a.mu.Lock()
		sweeps, err := a.planSweeps([]netplan.End{{Network: "n1", Addr: netip.MustParseAddr("10.0.1.4")}})
		a.mu.Unlock()
		if err := errors.Join(err, a.sweep(sweeps)); err != nil || len(sweeps) != want {
			t.Errorf("%d sandboxes are swept, want %d: %v", len(sweeps), want, err)
		}
	}
}

// The leader gives a task up by changing the key of its endpoints. Its node may have lost only its daemon.
func TestGivenUpTaskCanReconnect(t *testing.T) {
	l, near, far := pair(t)
	_, server := connect(t, far, "10.0.1.2:5432", near, "5432")
	e := endpointOf(l.nodes[1], "n1", "far", "s1", "10.0.1.4", false)
	e.Key.TaskId = "far/given-up"
	l.nodes = l.nodes[:1]
	l.applyAll(&skepv1.NetworkUpdate{
		Endpoints: []*skepv1.OverlayEndpoint{e}, RemovedEndpoints: []*skepv1.EndpointKey{{NetworkId: "n1", TaskId: "far"}},
	})
	wantReset(t, "the server", server)
	client, server := connect(t, far, "10.0.1.2:5432", near, "5432")
	wantOpen(t, client, server)
}

func TestStalledClientDoesNotHoldItsServer(t *testing.T) {
	l, near, far := pair(t)
	_, own := connect(t, near, "10.0.1.100:80", far, "80")
	_ = own.SetWriteDeadline(time.Now().Add(time.Second))
	_, _ = own.Write(make([]byte, 32<<20))
	_ = own.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	start := time.Now()
	if l.nodes[1].AwaitDelivery(ctx, "far"); ctx.Err() != nil || time.Since(start) < responseWait {
		t.Errorf("waited for %s, want %s", time.Since(start), responseWait)
	}
}
