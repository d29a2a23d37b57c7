package ops

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// secretPast holds digests of a secret's earlier values, so that a deployment cannot undo a rotation. It is stored in
// the indices of the current version's annotations, which no API returns.
type secretPast struct {
	// deployed is the value that the secret's file had last; "" if that is unknown.
	deployed string
	// replaced are the values that rotations replaced, the oldest first.
	replaced []string
}

const (
	deployedIndex = "skep.deployed"
	replacedIndex = "skep.replaced"
	// maxReplaced bounds the values that are remembered, besides the deployed one.
	maxReplaced = 256
)

func valueDigest(secret *api.Secret) string {
	sum := sha256.Sum256(slices.Concat([]byte(model.NameOf(secret)+"\x00"), secret.GetSpec().GetData()))
	return hex.EncodeToString(sum[:16])
}

// pastOf returns a secret's history. If there was never another version, the current value is the deployed one.
func pastOf(s *store.Snapshot, secret *api.Secret) (p secretPast) {
	for _, entry := range secret.GetSpec().GetAnnotations().GetIndices() {
		switch entry.GetKey() {
		case deployedIndex:
			p.deployed = entry.GetVal()
		case replacedIndex:
			p.replaced = append(p.replaced, entry.GetVal())
		}
	}
	if p.deployed != "" {
		return p
	}
	// Skep before 0.7.0 recorded no digests, so derive them from the former values.
	former := secretVersions().former(s, model.NameOf(secret))
	if len(former) == 0 && secretVersions().labelled(secret) <= 1 {
		p.deployed = valueDigest(secret)
	}
	for _, o := range former {
		value := &api.Secret{Spec: &api.SecretSpec{Annotations: secret.GetSpec().GetAnnotations(), Data: specOf(o).GetData()}}
		p = p.replace(value)
	}
	return p
}

// replace adds a value that a rotation replaces.
func (p secretPast) replace(secret *api.Secret) secretPast {
	digest := valueDigest(secret)
	p.replaced = append(slices.DeleteFunc(slices.Clone(p.replaced), func(d string) bool { return d == digest }), digest)
	p.replaced = p.replaced[max(0, len(p.replaced)-maxReplaced):]
	return p
}

// had reports whether a value is one that was deployed last, or that a rotation has replaced.
func (p secretPast) had(secret *api.Secret) bool {
	digest := valueDigest(secret)
	return digest == p.deployed || slices.Contains(p.replaced, digest)
}

// store writes the past into a version that is or becomes the current one.
func (p secretPast) store(s *store.Snapshot, secret *api.Secret) {
	a := secret.GetSpec().GetAnnotations()
	if a.Indices = nil; !s.Allows(model.LevelHosts) || stackname.FromLabel(a) == "" {
		return // older managers would not keep it, and only stacks have files
	}
	a.Indices = append(a.Indices, &api.IndexEntry{Key: deployedIndex, Val: p.deployed})
	own := valueDigest(secret)
	for _, digest := range p.replaced {
		if digest != own {
			a.Indices = append(a.Indices, &api.IndexEntry{Key: replacedIndex, Val: digest})
		}
	}
}
