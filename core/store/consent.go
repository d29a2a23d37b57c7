package store

import (
	"io"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/core/model"
)

func consentSetting() Setting[*skepv1.SwarmConsents] {
	return Setting[*skepv1.SwarmConsents]{
		Kind:        model.ConsentKind,
		Description: "what services may do to machines beyond Docker's swarm, set by skep allow",
	}
}

// Consents returns what an administrator has allowed services, sorted. It may have names that only
// newer versions know.
func (s *Snapshot) Consents() []model.Consent {
	stored := consentSetting().Get(s)
	if stored == nil {
		return nil // what cannot be read allows nothing
	}
	out := make([]model.Consent, 0, len(stored.GetAllowed()))
	for _, name := range stored.GetAllowed() {
		out = append(out, model.Consent(name))
	}
	return out
}

// SetConsents stores what services are allowed. Ids are taken from random.
func (tx *Tx) SetConsents(random io.Reader, allowed []model.Consent) error {
	stored := new(skepv1.SwarmConsents)
	for _, c := range allowed {
		stored.Allowed = append(stored.Allowed, string(c))
	}
	slices.Sort(stored.GetAllowed())
	stored.Allowed = slices.Compact(stored.GetAllowed())
	return consentSetting().Put(tx, random, stored)
}
