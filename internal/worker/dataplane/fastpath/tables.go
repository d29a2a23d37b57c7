package fastpath

import (
	"errors"
	"fmt"
	"math"
	"unsafe"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/network/netplan"
)

const (
	// maxLinks bounds the ports of a switch that has a fast path.
	maxLinks = 1 << 13
	// maxPeers bounds the addresses that policies name, over all services of a node. Packets of others take the bridge.
	maxPeers = 1 << 16
)

// sender is what is known of the link that a packet comes by, whose index is the key.
type sender struct {
	Bridge uint32
	Uplink uint32  // receives packets that match no port of the bridge; zero leaves them to the bridge
	Addr   [4]byte // the only source that it may use; zero for any
}

// address is an IPv4 address on a bridge, or among the peers of a guard.
type address struct {
	In   uint32
	Addr [4]byte
}

// receiver is what is known of a port, whose address on its bridge is the key.
type receiver struct {
	Link      uint32 // zero leaves it to the bridge
	Guard     uint32 // zero accepts everything
	AnySource ranges
}

// relation is a netplan.Relation with one peer.
type relation struct{ In, Out ranges }

// ranges are TCP ports, up to the first range that ends at zero. Packets of ports that do not fit take the bridge.
type ranges [8]struct{ From, To uint16 }

func rangesOf(r netplan.Reach) (out ranges) {
	if r.All {
		out[0].To = math.MaxUint16
		return out
	}
	n := 0
	for _, p := range r.Ports {
		if p.Protocol == unix.IPPROTO_TCP && p.From <= p.To && n < len(out) {
			out[n].From, out[n].To = p.From, p.To
			n++
		}
	}
	return out
}

// table is a hash map in the kernel, with what was written to it.
type table[K, V comparable] struct {
	*ebpf.Map

	has map[K]V
}

func (t *table[K, V]) open(name string, size uint32) (err error) {
	t.Map, err = ebpf.NewMap(&ebpf.MapSpec{
		Name: name, Type: ebpf.Hash, MaxEntries: size, Flags: unix.BPF_F_NO_PREALLOC,
		KeySize: uint32(unsafe.Sizeof(*new(K))), ValueSize: uint32(unsafe.Sizeof(*new(V))),
	})
	return err
}

// write syncs the table to want by writing only the differences. After an error the table is unusable.
func (t *table[K, V]) write(want map[K]V) error {
	for k := range t.has {
		if _, stays := want[k]; stays {
			continue
		}
		if err := t.Delete(&k); err != nil {
			return fmt.Errorf("write %v: %w", t.Map, err)
		}
	}
	for k, v := range want {
		if old, there := t.has[k]; there && old == v {
			continue
		}
		if err := t.Put(&k, &v); err != nil {
			return fmt.Errorf("write %v: %w", t.Map, err)
		}
	}
	t.has = want
	return nil
}

// tables are all that the program looks up.
type tables struct {
	senders   table[uint32, sender]
	receivers table[address, receiver]
	peers     table[address, relation]
	// guards numbers the services of closed networks. Numbers are never reused, so that no packet is matched against
	// another service's policy while the tables change.
	guards    map[service]uint32
	lastGuard uint32
}

type service struct{ network, id string }

func (t *tables) open() error {
	return errors.Join(t.senders.open("skep_senders", maxLinks), t.receivers.open("skep_receivers", maxLinks),
		t.peers.open("skep_peers", maxPeers))
}

func (t *tables) close() error {
	return errors.Join(t.senders.Close(), t.receivers.Close(), t.peers.Close())
}

// placed is a port with the indexes of its links.
type placed struct {
	Port

	link, bridge, uplink uint32
}

// write syncs the tables with ports. Packets for other local addresses are left to the bridges.
func (t *tables) write(ports []placed, local []address) error {
	senders, receivers, peers := map[uint32]sender{}, map[address]receiver{}, map[address]relation{}
	guards := map[service]uint32{}
	for _, p := range ports {
		from, to := sender{Bridge: p.bridge, Uplink: p.uplink}, receiver{Link: p.link}
		if g := p.Guard; g != nil {
			s := service{g.Network, g.Service}
			if guards[s] == 0 {
				guards[s] = t.number(s)
				addPeers(peers, guards[s], g)
			}
			from.Addr, to.Guard, to.AnySource = p.Addr.As4(), guards[s], rangesOf(g.AnySource)
		}
		at := address{p.bridge, p.Addr.As4()}
		if _, taken := receivers[at]; taken { // by a container that is about to go: the bridge knows which
			to = receiver{}
		}
		senders[p.link], receivers[at] = from, to
		senders[p.uplink] = sender{Bridge: p.bridge}
	}
	for _, at := range local {
		if _, served := receivers[at]; !served {
			receivers[at] = receiver{}
		}
	}
	t.guards = guards
	return errors.Join(t.peers.write(peers), t.receivers.write(receivers), t.senders.write(senders))
}

// number returns the number that a service has, or a new one.
func (t *tables) number(s service) uint32 {
	if n := t.guards[s]; n != 0 {
		return n
	}
	t.lastGuard++
	return t.lastGuard
}

func addPeers(peers map[address]relation, number uint32, g *netplan.Guard) {
	for _, r := range g.Relations {
		with := relation{rangesOf(r.In), rangesOf(r.Out)}
		for _, a := range r.Addresses {
			if a.Is4() && len(peers) < maxPeers {
				peers[address{number, a.As4()}] = with
			}
		}
	}
}
