package netmap

import (
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash"
	"net/netip"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/netspec"
)

// reservedSPIs is the number of low SPI values that security associations must not use (RFC 4303, 2.1).
const reservedSPIs = 256

// espSecret is a cluster key, prepared for deriving ESP keys.
type espSecret struct {
	time uint64
	// expand is the HKDF expand step. The extract step is the same for all derived keys.
	expand hash.Hash
}

// espSecrets prepares the cluster keys for derivation, keeping their order (newest first).
func espSecrets(keys []*api.EncryptionKey) []espSecret {
	var out []espSecret
	for _, k := range keys {
		prk, err := hkdf.Extract(sha256.New, k.GetKey(), nil)
		if err != nil {
			panic(fmt.Sprintf("netmap: derive key: %v", err)) // the hash is constant
		}
		out = append(out, espSecret{k.GetLamportTime(), hmac.New(sha256.New, prk)})
	}
	return out
}

// espEnd holds one node's inputs to the derivation of ESP keys.
type espEnd struct {
	at netip.Addr
	// name is a hash of the node's ID, epoch and address. It identifies the node in key derivation.
	name [sha256.Size]byte
}

// espEnd returns the node's key derivation inputs, or nil if it has no address or epoch.
func (n *node) espEnd(id string) *espEnd {
	if n == nil {
		return nil
	}
	if !n.endKnown {
		n.end, n.endKnown = nil, true
		at, err := netip.ParseAddr(n.addr())
		if err == nil && epoch(n.stored) != "" {
			n.end = &espEnd{at, sha256.Sum256(fmt.Appendf(nil, "skep esp %q %q %q", id, epoch(n.stored), n.addr()))}
		}
	}
	return n.end
}

// espKeys returns the keys that node needs to communicate with other: one per direction for each
// cluster key, newest first. All keys are accepted for receiving. The second is used for sending:
// every node has received the newest key before it becomes the second, and still has the second
// when it becomes the third. The result is nil unless both nodes have an address and an epoch.
// The keys are derived once per update and shared by all networks.
func (m *Map) espKeys(node, other string) []*skepv1.EspKey {
	keys, known := m.derived[other]
	if !known {
		if m.derived == nil {
			m.derived = map[string][]*skepv1.EspKey{}
		}
		keys = m.deriveESP(m.nodes[node].espEnd(node), m.nodes[other].espEnd(other))
		m.derived[other] = keys
	}
	return keys
}

func (m *Map) deriveESP(here, there *espEnd) []*skepv1.EspKey {
	if here == nil || there == nil {
		return nil
	}
	// The number of keys grows with the number of node pairs, so they share their allocations.
	out, records := make([]*skepv1.EspKey, len(m.secrets)), make([]skepv1.EspKey, len(m.secrets))
	keys := make([]byte, 0, 2*len(m.secrets)*sha256.Size)
	for i, s := range m.secrets {
		k := &records[i]
		k.Generation, k.Sending = s.time, i == min(1, len(m.secrets)-1)
		k.OutSpi, k.InSpi = spi(here.at, there.at, s.time), spi(there.at, here.at, s.time)
		k.OutKey, keys = s.key(keys, here, there)
		k.InKey, keys = s.key(keys, there, here)
		out[i] = k
	}
	return out
}

// key derives the key for traffic from one node to another, using the spare capacity of buf.
// A packet sequence number must never be reused with the same key. The key therefore differs for
// each sender, and changes whenever the counter restarts: when the sender loses it (a new epoch),
// or when the address of either end changes, which creates a new security association.
func (s espSecret) key(buf []byte, from, to *espEnd) (key, rest []byte) {
	s.expand.Reset()
	_, _ = s.expand.Write(from.name[:]) // a hash never fails
	_, _ = s.expand.Write(to.name[:])
	_, _ = s.expand.Write([]byte{1}) // one HKDF block is enough
	sum := s.expand.Sum(buf)
	return sum[:netspec.ESPKeySize:netspec.ESPKeySize], sum[len(sum):]
}

// spi returns the SPI for traffic between two addresses under the key with the given Lamport time.
// As in Docker, it is the FNV-1a hash of the source, the time and the destination.
func spi(from, to netip.Addr, time uint64) uint32 {
	const offset, prime = 2166136261, 16777619
	a, b := from.As16(), to.As16()
	var data [16 + 4 + 16]byte
	copy(data[:], a[:])
	binary.BigEndian.PutUint32(data[16:], uint32(time))
	copy(data[20:], b[:])
	sum := uint32(offset)
	for _, c := range data {
		sum = (sum ^ uint32(c)) * prime
	}
	if sum >= reservedSPIs {
		return sum
	}
	return sum + reservedSPIs
}
