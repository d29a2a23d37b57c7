package pki

import (
	"cmp"
	"io"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/core/store"
)

// RotationKind is the kind, and the name, of the resource that says when network keys were
// rotated and whether they are to be.
const RotationKind = "skep.key-rotation"

const (
	// rotateEvery is how long a key is the newest.
	rotateEvery = 12 * time.Hour
	// RotateApart is how long a rotation waits for nodes that have not taken up the one before:
	// whoever is two behind can be heard by nobody.
	RotateApart = 2 * time.Minute

	// RotateOne changes the key that new sessions of WireGuard begin with. It is enough when a
	// node was removed: of ESP's keys that one knew only those that others talked to it by.
	RotateOne = 1
	// RotateAll leaves no node sending by a key that was there when it was asked for: ESP sends by
	// the second newest.
	RotateAll = 2
)

func rotationSetting() store.Setting[*skepv1.KeyRotation] {
	return store.Setting[*skepv1.KeyRotation]{
		Kind:        RotationKind,
		Description: "when the keys of encrypted networks change, see skep net rotate-keys",
	}
}

// Rotation returns what the swarm keeps of rotations; never nil.
func Rotation(s *store.Snapshot) *skepv1.KeyRotation {
	return cmp.Or(rotationSetting().Get(s), new(skepv1.KeyRotation))
}

// AskRotation asks the leader for n rotations of the keys of encrypted networks. More than one
// wish at a time is met by the same rotations.
func AskRotation(tx *store.Tx, random io.Reader, n uint32) error {
	r := Rotation(tx.Snapshot())
	if r.GetWanted() >= n {
		return nil
	}
	return rotationSetting().Put(tx, random, &skepv1.KeyRotation{Rotated: r.GetRotated(), Wanted: n})
}

// StartRotation notes since when the newest key is there, as far as anybody knows.
func StartRotation(tx *store.Tx, random io.Reader, at time.Time) error {
	return rotationSetting().Put(tx, random, &skepv1.KeyRotation{Rotated: timestamppb.New(at), Wanted: Rotation(tx.Snapshot()).GetWanted()})
}

// Rotated notes that keys were rotated at a time.
func Rotated(tx *store.Tx, random io.Reader, at time.Time) error {
	r := Rotation(tx.Snapshot())
	return rotationSetting().Put(tx, random, &skepv1.KeyRotation{Rotated: timestamppb.New(at), Wanted: r.GetWanted() - min(1, r.GetWanted())})
}

// RotationWait returns for how long the newest keys stay so, by the clock of a leader that has just
// begun or rotated them.
func RotationWait(r *skepv1.KeyRotation, now time.Time) time.Duration {
	age := now.Sub(r.GetRotated().AsTime())
	if r.GetWanted() > 0 || age < -RotateApart { // a leader's clock was wrong: nobody knows how old they are
		return 0
	}
	return min(max(rotateEvery-age, 0), rotateEvery)
}
