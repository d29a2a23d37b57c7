package pki

import (
	"cmp"
	"io"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/store"
)

// RotationKind is the kind and name of the resource that records the last network key rotation
// and the number of pending ones.
const RotationKind = "skep.key-rotation"

const (
	// rotateEvery is the interval between scheduled rotations.
	rotateEvery = 12 * time.Hour
	// RotateApart is how long a rotation waits for nodes that have not applied the previous one.
	// No peer can decrypt traffic from a node that is two rotations behind.
	RotateApart = 2 * time.Minute

	// RotateOne rotations change the key for new WireGuard sessions. That is enough after a node
	// is removed, because the only ESP keys it knew were those for its own traffic.
	RotateOne = 1
	// RotateAll rotations ensure that no node sends with a key that existed at the time of the request.
	// It takes two because ESP sends with the second newest key.
	RotateAll = 2
)

func rotationSetting() store.Setting[*skepv1.KeyRotation] {
	return store.Setting[*skepv1.KeyRotation]{
		Kind:        RotationKind,
		Description: "when the keys of encrypted networks change, see skep net rotate-keys",
	}
}

// Rotation returns the swarm's key rotation state. It is never nil.
func Rotation(s *store.Snapshot) *skepv1.KeyRotation {
	return cmp.Or(rotationSetting().Get(s), new(skepv1.KeyRotation))
}

// AskRotation requests n rotations of the keys of encrypted networks from the leader. Overlapping
// requests share the same rotations.
func AskRotation(tx *store.Tx, random io.Reader, n uint32) error {
	r := Rotation(tx.Snapshot())
	if r.GetWanted() >= n {
		return nil
	}
	return rotationSetting().Put(tx, random, &skepv1.KeyRotation{Rotated: r.GetRotated(), Wanted: n})
}

// StartRotation records at as the best known creation time of the newest key.
func StartRotation(tx *store.Tx, random io.Reader, at time.Time) error {
	return rotationSetting().Put(tx, random, &skepv1.KeyRotation{Rotated: timestamppb.New(at), Wanted: Rotation(tx.Snapshot()).GetWanted()})
}

// Rotated records a completed rotation and decrements the number of pending ones.
func Rotated(tx *store.Tx, random io.Reader, at time.Time) error {
	r := Rotation(tx.Snapshot())
	return rotationSetting().Put(tx, random, &skepv1.KeyRotation{Rotated: timestamppb.New(at), Wanted: r.GetWanted() - min(1, r.GetWanted())})
}

// RotationWait returns the time until the next rotation, by the clock of a leader that has just
// taken over or rotated the keys.
func RotationWait(r *skepv1.KeyRotation, now time.Time) time.Duration {
	age := now.Sub(r.GetRotated().AsTime())
	if r.GetWanted() > 0 || age < -RotateApart { // a leader's clock was wrong, so the age is unknown
		return 0
	}
	return min(max(rotateEvery-age, 0), rotateEvery)
}
