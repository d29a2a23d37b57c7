// Package projectvolumes declares the records of the files with which the volumes of compose projects were filled.
// Deployments write them, and compare their projects with them. The functions read a snapshot or edit a transaction,
// and keep no state.
package projectvolumes

import (
	"crypto/sha256"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// MaxFileBytes is the size of the largest file with which a volume can be filled.
const MaxFileBytes = 2 << 20

// Records declares the records, by the names of their volumes.
func Records() store.Collection[*skepv1.ProjectVolume] {
	return store.Collection[*skepv1.ProjectVolume]{Kind: model.ProjectVolumeKind, Description: "the initial files of a project's volume"}
}

// OfStack returns the records of a stack.
func OfStack(s *store.Snapshot, stack string) (list []*skepv1.ProjectVolume) {
	for resource := range s.Below(model.ProjectVolumeKind) {
		if !strings.HasPrefix(model.NameOf(resource), model.ProjectVolumeKind+"/"+stack+"_") {
			continue
		}
		if r := Records().Decode(resource); r.GetStack() == stack {
			list = append(list, r)
		}
	}
	return list
}

// Forget removes the record of a volume, if it has one.
func Forget(tx *store.Tx, volume string) error {
	resource := Records().Resource(tx.Snapshot(), volume)
	if resource == nil || Records().Decode(resource).GetName() != volume { // keys ignore case, but volumes do not
		return nil
	}
	return tx.Remove(model.Resources, resource.GetId())
}

// Digest identifies the content of a file, or the target of a symbolic link if that is not empty.
func Digest(content []byte, target string) []byte {
	sum := sha256.New()
	sum.Write([]byte(target + "\x00"))
	sum.Write(content)
	return sum.Sum(nil)[:16]
}
