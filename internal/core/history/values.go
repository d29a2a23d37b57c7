package history

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// DeployedIndex is the key of the index in which a secret of a stack has the ValueDigest of what was deployed last.
const DeployedIndex = "skep.deployed"

// ValueDigest returns the digest of a secret's value.
func ValueDigest(secret *api.Secret) string {
	sum := sha256.Sum256(slices.Concat([]byte(model.NameOf(secret)+"\x00"), secret.GetSpec().GetData()))
	return hex.EncodeToString(sum[:16])
}

// DeployedValues is NewValues without the secrets whose current value comes from a rotation, and not from a deployment.
func DeployedValues(s *store.Snapshot, from, to *api.ServiceSpec) []string {
	return slices.DeleteFunc(NewValues(from, to), func(name string) bool {
		current := s.Secret(s.IDByName(model.Secrets, name))
		return !slices.ContainsFunc(current.GetSpec().GetAnnotations().GetIndices(), func(e *api.IndexEntry) bool {
			return e.GetKey() == DeployedIndex && e.GetVal() == ValueDigest(current)
		})
	})
}
