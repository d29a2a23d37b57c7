package dataplane

import (
	"errors"
	"maps"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/worker/dataplane/nft"
)

// Listing a sandbox's connections takes milliseconds, which is too long to do in every sandbox whenever a task ends. So
// a sandbox records its peers: the addresses in its networks that it has had a connection with. The set is created with
// the first listing, and the unspecified address in it marks that it has the peers from before.

// peersTable is the table in a sandbox that holds its peers.
const peersTable = "skep_peers"

func peerSet(f nftables.TableFamily) *nftables.Set {
	key := nftables.TypeIPAddr
	if f == nftables.TableFamilyIPv6 {
		key = nftables.TypeIP6Addr
	}
	return &nftables.Set{Table: &nftables.Table{Family: f, Name: peersTable}, Name: "peers", KeyType: key, Dynamic: true}
}

// completeMark returns the element that marks the set of a's family as complete.
func completeMark(a netip.Addr) netip.Addr {
	if a.Is4() {
		return netip.IPv4Unspecified()
	}
	return netip.IPv6Unspecified()
}

// peerRules returns the rules that record peers. They are in NAT chains, which see only a connection's first packet, and
// precede the chains that translate, after which no other runs.
func peerRules(f nftables.TableFamily, subnets []netip.Prefix) *nft.Ruleset {
	set := peerSet(f)
	first := nftables.ChainPriorityRef(-150)
	in := &nft.Chain{Chain: nft.BaseChain(set.Table, "prerouting", nftables.ChainTypeNAT, nftables.ChainHookPrerouting, first)}
	out := &nft.Chain{Chain: nft.BaseChain(set.Table, "postrouting", nftables.ChainTypeNAT, nftables.ChainHookPostrouting, first)}
	record := &expr.Dynset{SrcRegKey: nft.Reg0, SetName: set.Name, Operation: unix.NFT_DYNSET_OP_ADD}
	for _, p := range subnets {
		if nft.Family(p.Addr()) == f {
			in.Rules = append(in.Rules, nft.Rule{Exprs: slices.Concat(nft.NewFlow(), nft.From(p), []expr.Any{nft.Source(f), record})})
			out.Rules = append(out.Rules, nft.Rule{Exprs: slices.Concat(nft.NewFlow(), nft.To(p), []expr.Any{nft.Destination(f), record})})
		}
	}
	return &nft.Ruleset{Table: set.Table, Sets: []*nft.Set{{Set: set, Filled: true}}, Chains: []*nft.Chain{in, out}}
}

// subnetsOf returns the subnets of a sandbox's networks. Callers hold mu.
func (d *Dataplane) subnetsOf(s *sandbox) []netip.Prefix {
	var out []netip.Prefix
	for _, o := range s.Overlays {
		for _, sub := range d.want.Network(o.NetworkID).GetSubnets() {
			if p, err := netip.ParsePrefix(sub.GetSubnet()); err == nil {
				out = append(out, p)
			}
		}
	}
	return out
}

// takePeers removes addresses from the peers of a sandbox, and reports whether there were any. complete is false if the
// sandbox may have peers that it has not recorded. Callers hold mu.
func (d *Dataplane) takePeers(s *sandbox, addrs map[netip.Addr]bool) (some, complete bool) {
	session, err := d.session(s.id)
	if err != nil {
		return false, false
	}
	marks := map[netip.Addr]bool{}
	var found []netip.Addr
	for a := range addrs {
		marks[completeMark(a)] = true
		has, err := session.Contains(peerSet(nft.Family(a)), a.AsSlice())
		if err != nil {
			return false, false
		}
		if has {
			found = append(found, a)
		}
	}
	for mark := range marks {
		if has, _ := session.Contains(peerSet(nft.Family(mark)), mark.AsSlice()); !has {
			return false, false
		}
	}
	if len(found) == 0 {
		return false, true
	}
	batch, err := nft.Record(func(c *nftables.Conn) error { return changePeers(c.SetDeleteElements, found) })
	return true, err == nil && d.commit(s, batch) == nil
}

// changePeers calls a function that adds or deletes set elements with each address.
func changePeers(change func(*nftables.Set, []nftables.SetElement) error, addrs []netip.Addr) error {
	for _, a := range addrs {
		if err := change(peerSet(nft.Family(a)), []nftables.SetElement{{Key: a.AsSlice()}}); err != nil {
			return err
		}
	}
	return nil
}

// recordPeers makes a namespace record its peers in some subnets from now on. list is then called to pass the addresses of
// the connections that exist already.
func recordPeers(ns netns.NsHandle, subnets []netip.Prefix, list func(add func(netip.Addr)) error) error {
	peers := map[netip.Addr]bool{}
	for _, p := range subnets {
		peers[completeMark(p.Addr())] = true
	}
	var errs []error
	for mark := range peers {
		errs = append(errs, peerRules(nft.Family(mark), subnets).Write(ns))
	}
	err := list(func(a netip.Addr) {
		if slices.ContainsFunc(subnets, func(p netip.Prefix) bool { return p.Contains(a) }) {
			peers[a] = true
		}
	})
	err = errors.Join(append(errs, err)...)
	if err != nil {
		return err
	}
	c, err := nft.Open(ns)
	if err != nil {
		return err
	}
	if err := changePeers(c.SetAddElements, slices.Collect(maps.Keys(peers))); err != nil {
		return err
	}
	return c.Flush()
}
