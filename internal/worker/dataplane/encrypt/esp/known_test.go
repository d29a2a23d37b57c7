package esp

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"testing"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/sim/seed"
)

// strangers returns nodes that do not exist, numbered first to last, with keys of one generation.
func strangers(network string, first, last int, generation uint32) []*skepv1.NetworkPeer {
	var out []*skepv1.NetworkPeer
	for i := first; i < last; i++ {
		p := &skepv1.NetworkPeer{
			Key: &skepv1.PeerKey{NetworkId: network, NodeId: fmt.Sprintf("stranger%04d", i)}, Addr: fmt.Sprintf("198.18.%d.%d", i/250, i%250+1),
		}
		for g := generation; g > generation-3; g-- {
			sum := sha256.Sum256(fmt.Append(nil, i, g))
			spi := uint32(i)<<16 | g
			p.EspKeys = append(p.EspKeys, &skepv1.EspKey{
				OutSpi: spi + 0x1000, OutKey: sum[:netspec.ESPKeySize], InSpi: spi + 0x1000, InKey: sum[12:], Sending: g == generation-1,
				Generation: uint64(g),
			})
		}
		out = append(out, p)
	}
	return out
}

// Incremental changes have the same result as a full comparison, even if nodes take over each other's addresses and
// indexes.
func TestIncrementalMatchesFullSync(t *testing.T) {
	r := rand.New(rand.NewPCG(seed.For(t), 1))
	networks := []string{"a", "b"}
	s := netplan.NewState()
	s.Merge(&skepv1.NetworkUpdate{Version: 1, Node: &skepv1.LocalNode{Id: "n", DataAddr: "192.0.2.1"}, Networks: []*skepv1.OverlayNetwork{
		{Id: "a", Encrypted: true, Encryption: netspec.ESP}, {Id: "b", Encrypted: true, Encryption: netspec.ESP},
	}})
	local, kernel := netip.MustParseAddr("192.0.2.1"), netplan.NewESP()
	var known *known
	alone, together, clashes := 0, 0, 0
	for version := uint64(2); version < 1500; version++ {
		u := &skepv1.NetworkUpdate{Version: version}
		for range 1 + r.IntN(2) {
			key := &skepv1.PeerKey{NetworkId: networks[r.IntN(2)], NodeId: fmt.Sprint("node", r.IntN(5))}
			if r.IntN(3) == 0 {
				u.RemovedPeers = append(u.RemovedPeers, key)
				continue
			}
			p := strangers(key.GetNetworkId(), r.IntN(8), 8, uint32(3+r.IntN(3)))[0]
			p.Key = key
			if r.IntN(8) == 0 {
				p.EspKeys = nil
			}
			u.Peers = append(u.Peers, p)
		}
		s.Merge(u)
		nodes, want := peersOf(u, networks), s.ESP(networks)
		if wants := known.plan(s, local, networks, nodes); wants != nil {
			alone++
			for _, id := range nodes {
				for _, op := range wants[id].Diff(known.nodes[id]) {
					kernel.Do(op)
					known.recordOperation(id, op)
				}
			}
		} else {
			together++
			clashes += len(want.Clashes)
			for _, op := range want.Diff(kernel) {
				kernel.Do(op)
			}
			known = know(local, kernel, want)
		}
		if left := want.Diff(kernel); len(left) > 0 {
			t.Fatalf("update %d %v: left to do: %v", version, u, left)
		}
	}
	if alone < 100 || together < 100 || clashes == 0 {
		t.Errorf("%d alone, %d together with %d clashes: want some of each", alone, together, clashes)
	}
}
