package dataplane

import (
	"net/netip"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/sim/slow"
)

// inPlace returns the ingress network of most tests, while or after it is encrypted in place.
func inPlace(pending bool) *skepv1.OverlayNetwork {
	n := nets()[0]
	n.Encrypted, n.EncryptionPending, n.Encryption, n.EncryptionPort = true, pending, netspec.WireGuardVXLAN, sealedPort
	return n
}

// A running network is probed through WireGuard, returns to its old state if that is given up, and keeps its connections
// when its traffic moves there.
func TestEncryptedInPlace(t *testing.T) {
	slow.Skip(t)
	l := newLab(t, 3)
	if err := l.nodes[0].refuse(inPlace(false)); err != nil {
		t.Skip(err)
	}
	if !l.nodes[0].preservesSource {
		t.Skip("the kernel cannot preserve client addresses")
	}
	outside := l.host("outside", netip.MustParseAddr("192.0.2.50"))
	l.publish(nets()[0])
	established, err := dialIn(outside, "tcp4", l.nodes[2].addr.String()+":8080") // this node has no task
	if err != nil {
		t.Fatal(err)
	}
	defer established.Close()
	change := func(n *skepv1.OverlayNetwork) {
		t.Helper()
		l.applyAll(&skepv1.NetworkUpdate{Networks: []*skepv1.OverlayNetwork{n}})
		if n.GetEncryptionPending() {
			l.sendPeers(1, n)
		}
		l.wantClean()
		l.wantAnswers(outside)
		if _, _, err := whoOver(established); err != nil {
			t.Fatalf("the established connection: %v", err)
		}
	}

	change(inPlace(true))
	change(nets()[0])
	if _, err := l.nodes[0].tunnel("ingress").Read(); err == nil {
		t.Error("the WireGuard device is left")
	}

	change(inPlace(true))
	for _, n := range l.nodes {
		if err := n.syncProbes(); err != nil {
			t.Fatal(err)
		}
	}
	look := l.onWire()
	const attempts = 4 // handshakes that cross are repeated after 5 s
	for left := attempts; ; left-- {
		faults, err := l.nodes[0].ProbePaths(t.Context())
		if err == nil && len(faults) == 0 {
			break
		}
		if left == 1 {
			t.Fatalf("probes of the pending encryption: %v, %v", faults, err)
		}
	}
	if sealed, _ := look(); sealed == 0 {
		t.Error("no probe was encrypted")
	}

	l.applyAll(&skepv1.NetworkUpdate{Networks: []*skepv1.OverlayNetwork{inPlace(false)}})
	look = l.onWire()
	change(inPlace(false))
	if sealed, longest := look(); sealed == 0 || longest > plainMTU {
		t.Errorf("%d packets were encrypted, and the longest has %d bytes", sealed, longest)
	}
}
