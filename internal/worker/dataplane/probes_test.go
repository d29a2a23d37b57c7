package dataplane

import (
	"errors"
	"testing"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/sim/slow"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

// wantProbed checks that the first node correctly reports a working path, one with a low MTU and a broken one to the
// second node, on the given number of paths.
func (l *lab) wantProbed(paths int) {
	l.t.Helper()
	for _, n := range l.nodes {
		if err := n.syncProbes(); err != nil {
			l.t.Fatal(err)
		}
	}
	after := func(change func(port netlink.Link) error, faults int, check func(*skepv1.PathFault) bool) {
		l.t.Helper()
		if err := kernel.WithinPath(l.wire, func(netns.NsHandle) error {
			port, err := netlink.LinkByName("w-node2")
			if err != nil {
				return err
			}
			// With bridge netfilter the wire would fragment large packets instead of dropping them.
			return errors.Join(kernel.BridgesOnly(), change(port))
		}); err != nil {
			l.t.Fatal(err)
		}
		found, err := l.nodes[0].ProbePaths(l.t.Context())
		if err != nil || len(found) != faults {
			l.t.Fatalf("want %d faults, found %v, %v", faults, found, err)
		}
		for _, f := range found {
			if f.GetPeerId() != "node2" || f.GetPort() == 0 || !check(f) {
				l.t.Errorf("fault %v", f)
			}
		}
	}
	after(func(netlink.Link) error { return nil }, 0, nil)
	l.wantClean()
	after(func(port netlink.Link) error { return netlink.LinkSetMTU(port, 1400) }, paths, func(f *skepv1.PathFault) bool {
		return f.GetLargest() < f.GetMtu()-90 && f.GetLargest() >= f.GetMtu()-140
	})
	after(netlink.LinkSetNoMaster, paths, func(f *skepv1.PathFault) bool { return f.GetLargest() == 0 })
}

func TestProbesOfPlainNetworks(t *testing.T) {
	slow.Skip(t)
	l := newLab(t, 3)
	endpoints := []*skepv1.OverlayEndpoint{
		endpointOf(l.nodes[0], "n1", "a1", "", "10.0.1.2", true), endpointOf(l.nodes[1], "n1", "a2", "", "10.0.1.3", true),
		endpointOf(l.nodes[2], "n1", "a3", "", "10.0.1.4", false), // it has no container yet, and would not answer
	}
	l.applyAll(&skepv1.NetworkUpdate{Complete: true, Networks: nets(), Endpoints: append(l.ingressEndpoints(), endpoints...)})
	l.attach(l.nodes[0], "a1", "n1=10.0.1.2")
	l.attach(l.nodes[1], "a2", "n1=10.0.1.3")
	l.wantProbed(1)
	if link, err := l.nodes[2].overlaySwitch.Find("vx0"); link != nil || err != nil {
		t.Errorf("a node that is only in an unused ingress network has a probe device: %v", err)
	}
}

func TestEncryptedProbes(t *testing.T) {
	slow.Skip(t)
	eachMethod(t, func(t *testing.T, w way) {
		l, _ := sealedLab(t, w)
		l.wantProbed(map[string]int{"esp": 1, "wireguard": 2}[w.how])
	})
}

func TestEncryptedIngressProbes(t *testing.T) {
	slow.Skip(t)
	l, _, _ := sealedEdge(t)
	l.wantProbed(1)
}

// A restored swarm repeats versions that the nodes have seen.
func TestProbesAfterRestore(t *testing.T) {
	slow.Skip(t)
	l := newLab(t, 2)
	endpoints := append(l.ingressEndpoints(), endpointOf(l.nodes[0], "n1", "a1", "", "10.0.1.2", true))
	l.applyAll(&skepv1.NetworkUpdate{Complete: true, Networks: nets(), Endpoints: endpoints})
	l.attach(l.nodes[0], "a1", "n1=10.0.1.2")
	for _, n := range l.nodes {
		if err := n.syncProbes(); err != nil {
			t.Fatal(err)
		}
		n.version = 0
	}
	endpoints = append(endpoints, endpointOf(l.nodes[1], "n1", "a2", "", "10.0.1.3", true))
	l.applyAll(&skepv1.NetworkUpdate{Complete: true, Networks: nets(), Endpoints: endpoints})
	l.attach(l.nodes[1], "a2", "n1=10.0.1.3")
	l.wantProbed(1)
}
