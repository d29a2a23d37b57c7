package server

import (
	"net"
	"net/netip"
	"sync"
)

// addressPools has the pools of each IPv4 address and IPv6 /64 that has anonymous connections.
type addressPools struct {
	// isProxy reports whether an address stands for many clients, and is therefore exempt.
	isProxy func(netip.Addr) bool

	mu     sync.Mutex
	shares map[netip.Prefix]*addressShare
}

type addressShare struct {
	pools *anonymousPools
	conns int
}

// join returns the pools for a new connection from an address, or nothing for a proxy. The caller calls leave once.
func (a *addressPools) join(remote net.Addr) (_ []*anonymousPools, leave func()) {
	from, _ := netip.ParseAddrPort(remote.String()) // zero after an error
	addr := from.Addr().Unmap().WithZone("")
	if a.isProxy(addr) {
		return nil, nil
	}
	key := netip.PrefixFrom(addr, min(addr.BitLen(), 64)).Masked()
	a.mu.Lock()
	defer a.mu.Unlock()
	share := a.shares[key]
	if share == nil {
		share = &addressShare{pools: newAnonymousPools(addressShares)}
		a.shares[key] = share
	}
	share.conns++
	return []*anonymousPools{share.pools}, func() {
		a.mu.Lock()
		defer a.mu.Unlock()
		share.conns--
		if share.conns == 0 {
			delete(a.shares, key)
		}
	}
}
