package device

import (
	"crypto/ecdh"
	"crypto/rand"
	"fmt"
	"net/netip"
	"slices"
	"time"
)

// Key is a private, public or preshared key. The zero value is none.
type Key [32]byte

// IsZero reports whether there is no key.
func (k Key) IsZero() bool { return k == Key{} }

// NewPrivateKey makes a private key.
func NewPrivateKey() (Key, error) {
	private, err := ecdh.X25519().GenerateKey(rand.Reader)
	if err != nil {
		return Key{}, fmt.Errorf("make WireGuard key: %w", err)
	}
	k := Key(private.Bytes())
	k[0] &= 248
	k[31] = k[31]&127 | 64
	return k, nil
}

// Public returns the public key of a private one, zero for none.
func (k Key) Public() Key {
	private, err := ecdh.X25519().NewPrivateKey(k[:])
	if err != nil || k.IsZero() {
		return Key{}
	}
	return Key(private.PublicKey().Bytes())
}

// Peer is another node.
type Peer struct {
	// Preshared is mixed into each handshake.
	Preshared Key
	// Endpoint is where its packets go.
	Endpoint netip.AddrPort
	// Allowed are the peer's allowed IPs, sorted: packets to them are sent to it, and it may use no other source.
	Allowed []netip.Prefix
	// Keepalive is the interval of keepalives to an idle peer; zero for none.
	Keepalive time.Duration
}

// Config is all that a device has.
type Config struct {
	Private Key
	Port    uint16
	Peers   map[Key]Peer // by public key
}

// Changes turn one Config into another.
type Changes struct {
	// Private is set to replace the device's key, Port to listen elsewhere.
	Private Key
	Port    uint16
	Remove  []Key
	Peers   []Change
}

// Change describes the changes to one peer.
type Change struct {
	Key Key
	// New is set for a peer that is to be made; others are only changed.
	New bool
	// Preshared and Endpoint are set when they change.
	Preshared Key
	Endpoint  netip.AddrPort
	Add, Drop []netip.Prefix
	// Keepalive applies if New or SetKeepalive is set.
	Keepalive    time.Duration
	SetKeepalive bool
}

// keepalives returns the keepalive intervals to set in sequence. A new peer first gets a short one, which triggers an
// immediate handshake. Two nodes learn of each other at different times. The first one's
// handshake is dropped until the other knows it, and is retried only after 5 s, so the later node initiates as well.
func (c Change) keepalives() []time.Duration {
	switch {
	case c.New:
		return []time.Duration{time.Second, c.Keepalive}
	case c.SetKeepalive:
		return []time.Duration{c.Keepalive}
	}
	return nil
}

// Empty reports whether there is nothing to change about the peer.
func (c Change) Empty() bool {
	return !c.New && !c.SetKeepalive && c.Preshared.IsZero() && !c.Endpoint.IsValid() && len(c.Add)+len(c.Drop) == 0
}

// Empty reports whether there is nothing to do.
func (c Changes) Empty() bool {
	return c.Private.IsZero() && c.Port == 0 && len(c.Remove)+len(c.Peers) == 0
}

// Diff returns the changes that turn have into want. A peer without a preshared key in want keeps its current one, or
// is omitted if it has none yet, since its handshakes could not succeed. The device learns endpoints from incoming
// packets, so a differing endpoint is ignored unless the peer is in moved.
func Diff(want, have Config, moved map[Key]bool) Changes {
	var c Changes
	if want.Private != have.Private {
		c.Private = want.Private
	}
	if want.Port != have.Port {
		c.Port = want.Port
	}
	for k := range have.Peers {
		if _, stays := want.Peers[k]; !stays {
			c.Remove = append(c.Remove, k)
		}
	}
	slices.SortFunc(c.Remove, compareKeys)
	for k, w := range want.Peers {
		h, there := have.Peers[k]
		if !there && w.Preshared.IsZero() {
			continue
		}
		p := Change{Key: k, New: !there, Keepalive: w.Keepalive, SetKeepalive: w.Keepalive != h.Keepalive}
		if !w.Preshared.IsZero() && w.Preshared != h.Preshared {
			p.Preshared = w.Preshared
		}
		if !there || moved[k] || !h.Endpoint.IsValid() {
			p.Endpoint = w.Endpoint
		}
		p.Add, p.Drop = missing(w.Allowed, h.Allowed), missing(h.Allowed, w.Allowed)
		if !p.Empty() {
			c.Peers = append(c.Peers, p)
		}
	}
	// An address that moves is dropped before it is added, whatever the order of the peers.
	slices.SortFunc(c.Peers, func(a, b Change) int { return compareKeys(a.Key, b.Key) })
	return c
}

// missing returns the prefixes of a that are not in b.
func missing(a, b []netip.Prefix) []netip.Prefix {
	had := make(map[netip.Prefix]bool, len(b))
	for _, p := range b {
		had[p] = true
	}
	var out []netip.Prefix
	for _, p := range a {
		if !had[p] {
			out = append(out, p)
		}
	}
	return out
}

func compareKeys(a, b Key) int { return slices.Compare(a[:], b[:]) }
