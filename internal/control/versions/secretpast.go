package versions

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// SecretHistory holds digests of a secret's earlier values, so that a deployment cannot undo a rotation. It is stored in
// the indices of the current version's annotations, which no API returns.
type SecretHistory struct {
	// Deployed is the value that the secret's file had last; "" if that is unknown.
	Deployed string
	// replaced are the values that rotations replaced, the oldest first.
	replaced []string
}

// maxReplaced bounds the values that are remembered, besides the deployed one.
const maxReplaced = 256

// HistoryOf returns a secret's history. If there was never another version, the current value is the deployed one.
func HistoryOf(s *store.Snapshot, secret *api.Secret) (p SecretHistory) {
	for _, entry := range secret.GetSpec().GetAnnotations().GetIndices() {
		switch entry.GetKey() {
		case history.DeployedIndex:
			p.Deployed = entry.GetVal()
		case secretspec.ReplacedIndex:
			p.replaced = append(p.replaced, entry.GetVal())
		}
	}
	if p.Deployed != "" {
		return p
	}
	// Skep before 0.7.0 recorded no digests, so derive them from the former values.
	former := Secrets().Former(s, model.NameOf(secret))
	if len(former) == 0 && Secrets().Labelled(secret) <= 1 {
		p.Deployed = history.ValueDigest(secret)
	}
	for _, o := range former {
		value := &api.Secret{Spec: &api.SecretSpec{Annotations: secret.GetSpec().GetAnnotations(), Data: SpecOf(o).GetData()}}
		p = p.Replace(value)
	}
	return p
}

// IsRotated reports whether the current value of a stack's secret comes from a rotation, and not from its file.
func IsRotated(secret *api.Secret) bool {
	a := secret.GetSpec().GetAnnotations()
	if stackname.FromLabel(a) == "" || isFormer(secret) || secret.GetSpec().GetDriver() != nil {
		return false
	}
	for _, entry := range a.GetIndices() {
		if entry.GetKey() == history.DeployedIndex && entry.GetVal() != "" {
			return entry.GetVal() != history.ValueDigest(secret)
		}
	}
	return Secrets().Labelled(secret) > 1 // Skep before 0.7.0 recorded no digests
}

// Replace adds a value that a rotation replaces.
func (p SecretHistory) Replace(secret *api.Secret) SecretHistory {
	digest := history.ValueDigest(secret)
	p.replaced = append(slices.DeleteFunc(slices.Clone(p.replaced), func(d string) bool { return d == digest }), digest)
	p.replaced = p.replaced[max(0, len(p.replaced)-maxReplaced):]
	return p
}

// Had reports whether a value is one that was deployed last, or that a rotation has replaced.
func (p SecretHistory) Had(secret *api.Secret) bool {
	digest := history.ValueDigest(secret)
	return digest == p.Deployed || slices.Contains(p.replaced, digest)
}

// Store writes the past into a version that is or becomes the current one.
func (p SecretHistory) Store(secret *api.Secret) {
	a := secret.GetSpec().GetAnnotations()
	a.Indices = nil
	if stackname.FromLabel(a) == "" {
		return // only stacks have files
	}
	a.Indices = append(a.Indices, &api.IndexEntry{Key: history.DeployedIndex, Val: p.Deployed})
	own := history.ValueDigest(secret)
	for _, digest := range p.replaced {
		if digest != own {
			a.Indices = append(a.Indices, &api.IndexEntry{Key: secretspec.ReplacedIndex, Val: digest})
		}
	}
}
