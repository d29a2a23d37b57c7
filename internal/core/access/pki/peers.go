package pki

import (
	"cmp"
	"crypto/sha256"
	"crypto/subtle"
	"io"

	"google.golang.org/protobuf/types/known/anypb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// PeersKind is the kind and name of the resource that exists while peer unlocking is enabled, in
// which running managers unlock restarted ones.
const PeersKind = "skep.unlock-peers"

// PeerCredentialSize is the length in bytes of the credential with which a manager asks its peers
// to unlock it, and of that credential's digest.
const PeerCredentialSize = sha256.Size

// PeerDigest returns the digest that the swarm stores for a credential or for the key that it applies to.
func PeerDigest(secret []byte) []byte {
	sum := sha256.Sum256(secret)
	return sum[:]
}

// SameDigest reports in constant time whether digest is that of a secret.
func SameDigest(digest, secret []byte) bool {
	return len(secret) > 0 && subtle.ConstantTimeCompare(digest, PeerDigest(secret)) == 1
}

func peersSetting() store.Setting[*skepv1.UnlockPeers] {
	return store.Setting[*skepv1.UnlockPeers]{
		Kind:        PeersKind,
		Description: "managers that others may unlock, see skep lock peers",
	}
}

// EnablePeerUnlocking creates the resource of kind PeersKind, without credentials. IDs are taken from random.
func EnablePeerUnlocking(tx *store.Tx, random io.Reader) error {
	return peersSetting().Put(tx, random, new(skepv1.UnlockPeers))
}

// PeerUnlocking returns the resource of kind PeersKind and its payload. Both are nil if peer
// unlocking is disabled.
func PeerUnlocking(s *store.Snapshot) (*api.Resource, *skepv1.UnlockPeers) {
	r, _ := s.OnlyOf(PeersKind)
	if r == nil {
		return nil, nil
	}
	return r, cmp.Or(peersSetting().Get(s), new(skepv1.UnlockPeers)) // if it cannot be decoded, no credential is valid
}

// PutPeers returns a copy of r with peers as its payload.
func PutPeers(r *api.Resource, peers *skepv1.UnlockPeers) (*api.Resource, error) {
	payload, err := anypb.New(peers)
	if err != nil {
		return nil, model.Wrap(model.Internal, err, "write credentials of managers")
	}
	r = model.Clone(r)
	r.Payload = payload
	return r, nil
}
