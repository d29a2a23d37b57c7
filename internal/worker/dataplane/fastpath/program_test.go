package fastpath

import (
	"encoding/binary"
	"net/netip"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"
	"pgregory.net/rapid"

	"github.com/skep-dev/skep/internal/core/network/netplan"
)

// In test runs, the kernel treats packets as arriving on the link with index 1.
const testLink, redirected = 1, 7

func host(n byte) netip.Addr { return netip.AddrFrom4([4]byte{192, 0, 2, n}) }

func open(t *testing.T) *Path {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root for BPF")
	}
	p, err := Open(nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.Close() })
	return p
}

func frame(from, to netip.Addr, fromPort, toPort uint16, flags byte) []byte {
	source, destination := netplan.MAC(from), netplan.MAC(to)
	tcp := make([]byte, 20)
	binary.BigEndian.PutUint16(tcp, fromPort)
	binary.BigEndian.PutUint16(tcp[2:], toPort)
	tcp[12], tcp[13] = 5<<4, flags
	return slices.Concat(destination[:], source[:], []byte{8, 0, 0x45, 0, 0, 40, 0, 0, 0x40, 0, 64, unix.IPPROTO_TCP, 0, 0},
		from.AsSlice(), to.AsSlice(), tcp)
}

// takes reports whether the program forwards a frame itself.
func takes(t rapid.TB, p *Path, frame []byte) bool {
	t.Helper()
	verdict, err := p.entry.Run(&ebpf.RunOptions{Data: frame})
	if err != nil || verdict != redirected && int32(verdict) != goOn {
		t.Fatalf("verdict %d: %v", int32(verdict), err)
	}
	return verdict == redirected
}

// two fills the tables with a sender at host 1 and a guarded receiver at host 2.
func two(t rapid.TB, p *Path, g *netplan.Guard) {
	t.Helper()
	err := p.tables.write([]placed{
		{Port{Addr: host(1), Guard: &netplan.Guard{Service: "sender"}}, testLink, 10, 11},
		{Port{Addr: host(2), Guard: g}, 2, 10, 11},
	}, []address{{10, host(3).As4()}})
	if err != nil {
		t.Fatal(err)
	}
}

// The policies share the same tables, so leftovers of an earlier one would show.
func TestForwardsWhatPoliciesAllow(t *testing.T) {
	p := open(t)
	port := rapid.SampledFrom([]uint16{1, 79, 80, 81, 255, 256, 80 << 8, 32768, 65535})
	reach := rapid.Custom(func(t *rapid.T) netplan.Reach {
		r := netplan.Reach{All: rapid.IntRange(0, 9).Draw(t, "all") == 9}
		for range rapid.IntRange(0, len(ranges{})).Draw(t, "ranges") {
			a, b := port.Draw(t, "from"), port.Draw(t, "to")
			protocol := rapid.SampledFrom([]uint8{unix.IPPROTO_UDP, unix.IPPROTO_TCP}).Draw(t, "protocol")
			r.Ports = append(r.Ports, netplan.PortRange{Protocol: protocol, From: a, To: max(a, b)})
		}
		return r
	})
	rapid.Check(t, func(t *rapid.T) {
		g := &netplan.Guard{Service: rapid.SampledFrom([]string{"a", "b"}).Draw(t, "service"), AnySource: reach.Draw(t, "everybody")}
		peer := host(rapid.SampledFrom([]byte{1, 9}).Draw(t, "peer"))
		g.Relations = []netplan.Relation{{In: reach.Draw(t, "in"), Out: reach.Draw(t, "out"), Addresses: []netip.Addr{peer}}}
		two(t, p, g)
		for range 50 {
			from, to, flags := port.Draw(t, "source"), port.Draw(t, "destination"), rapid.Byte().Draw(t, "flags")
			want := g.Allows(host(1), true, unix.IPPROTO_TCP, to) || flags&(syn|ack) != syn && g.Allows(host(1), false, unix.IPPROTO_TCP, from)
			if got := takes(t, p, frame(host(1), host(2), from, to, flags)); got != want {
				t.Fatalf("port %d to %d, flags %#x: taken is %v", from, to, flags, got)
			}
		}
	})
}

func TestLeavesTheRestToTheBridge(t *testing.T) {
	p := open(t)
	two(t, p, &netplan.Guard{AnySource: netplan.Reach{All: true}})
	for _, to := range []netip.Addr{host(2), host(200)} { // here, and on another node
		good := frame(host(1), to, 4000, 80, syn)
		if !takes(t, p, good) {
			t.Fatalf("a plain segment to %s is not taken", to)
		}
		with := func(at int, b byte) []byte { return slices.Replace(slices.Clone(good), at, at+1, b) }
		others := map[string][]byte{
			"to a group": with(0, 3), "ARP": with(13, 6), "with options": with(14, 0x46), "first fragment": with(20, 0x20),
			"later fragment": with(21, 1),
			"UDP":            with(23, unix.IPPROTO_UDP), "cut short": good[:headersSize-1],
			"with both addresses of another": frame(host(9), to, 4000, 80, syn),
			"to itself":                      frame(host(1), host(1), 4000, 80, syn),
			"to a container that is gone":    frame(host(1), host(3), 4000, 80, ack),
		}
		for name, other := range others {
			if takes(t, p, other) {
				t.Errorf("%s: taken", name)
			}
		}
		for _, at := range []int{6, 7, 8, 9, 10, 11, 26, 27, 28, 29} {
			if takes(t, p, with(at, 99)) {
				t.Errorf("taken with another source in byte %d", at)
			}
		}
	}
}

// A killed daemon only loses its descriptors. The program stays attached to the ports.
func TestEndsWithItsProcess(t *testing.T) {
	p := open(t)
	two(t, p, nil)
	good := frame(host(1), host(2), 4000, 80, syn)
	if !takes(t, p, good) {
		t.Fatal("a plain segment is not taken")
	}
	if err := p.programs.Close(); err != nil {
		t.Fatal(err)
	}
	for end := time.Now().Add(10 * time.Second); takes(t, p, good); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("packets are still taken")
		}
	}
}
