// Package pathtest tests whether UDP packets pass between two hosts that are not yet nodes of one swarm.
//
// Both hosts send at the same time, from and to the same port, as WireGuard does with its keepalives. The test therefore
// passes the stateful firewalls and NAT that WireGuard passes.
package pathtest

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// interval is the time between two packets on a port.
const interval = 100 * time.Millisecond

// Test is one end's part in a test.
type Test struct {
	// Peer is the other host.
	Peer  netip.Addr
	Ports []uint32
	// Nonce is the same on both hosts, and identifies their packets.
	Nonce []byte
}

// Run sends packets until the other host has confirmed them on every port, or ctx ends. It returns the ports without
// a confirmation.
func (t Test) Run(ctx context.Context) (blocked []uint32, err error) {
	conns, err := t.listen(ctx)
	if err != nil {
		return nil, err
	}
	passed := make([]bool, len(conns))
	var wg sync.WaitGroup
	for i, conn := range conns {
		wg.Go(func() { t.exchange(ctx, conn, t.Ports[i], func() bool { passed[i] = true; return true }) })
	}
	wg.Wait()
	for i, port := range t.Ports {
		if !passed[i] {
			blocked = append(blocked, port)
		}
	}
	return blocked, nil
}

// Answer takes part in the other host's Run until stop is called. The ports are free again when stop returns.
func (t Test) Answer(ctx context.Context) (stop func(), err error) {
	conns, err := t.listen(ctx)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	for i, conn := range conns {
		wg.Go(func() { t.exchange(ctx, conn, t.Ports[i], func() bool { return false }) })
	}
	return func() { cancel(); wg.Wait() }, nil
}

func (t Test) listen(ctx context.Context) ([]net.PacketConn, error) {
	var conns []net.PacketConn
	for _, port := range t.Ports {
		conn, err := new(net.ListenConfig).ListenPacket(ctx, "udp", fmt.Sprintf(":%d", port))
		if err != nil {
			for _, opened := range conns {
				_ = opened.Close()
			}
			return nil, err
		}
		conns = append(conns, conn)
	}
	return conns, nil
}

// The last byte of a packet says whether its sender has received one.
const (
	nothingReceived byte = iota
	received
)

// exchange sends and receives on one port, and then closes conn. It calls confirmed whenever the other host says that
// packets arrive, and ends when that returns true.
func (t Test) exchange(ctx context.Context, conn net.PacketConn, port uint32, confirmed func() (done bool)) {
	defer conn.Close() //nolint:errcheck // nothing is buffered
	var peer net.Addr = net.UDPAddrFromAddrPort(netip.AddrPortFrom(t.Peer, uint16(port)))
	state, in := nothingReceived, make([]byte, len(t.Nonce)+1)
	for ctx.Err() == nil {
		// A packet that cannot be sent, as when a local firewall refuses it, counts as lost.
		_, _ = conn.WriteTo(append(slices.Clip(t.Nonce), state), peer)
		_ = conn.SetReadDeadline(time.Now().Add(interval))
		for {
			n, from, err := conn.ReadFrom(in)
			if err != nil {
				break
			}
			if n != len(in) || !bytes.HasPrefix(in, t.Nonce) {
				continue
			}
			state, peer = received, from // NAT may have changed the port
			if in[n-1] == received && confirmed() {
				return
			}
		}
	}
}
