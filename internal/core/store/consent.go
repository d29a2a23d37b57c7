package store

import (
	"io"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

func consentSetting() Setting[*skepv1.SwarmConsents] {
	return Setting[*skepv1.SwarmConsents]{
		Kind:        model.ConsentKind,
		Description: "what services may do to machines beyond Docker's swarm, set by skep allow",
	}
}

// Consents returns the consents that an administrator has granted to services, sorted. The result may contain names
// that only newer versions know.
func (s *Snapshot) Consents() []containeropt.Consent {
	stored := consentSetting().Get(s)
	if stored == nil {
		return nil // a missing or undecodable record allows nothing
	}
	out := make([]containeropt.Consent, 0, len(stored.GetAllowed()))
	for _, name := range stored.GetAllowed() {
		out = append(out, containeropt.Consent(name))
	}
	return out
}

// SetConsents stores the consents granted to services. IDs are taken from random.
func (tx *Tx) SetConsents(random io.Reader, allowed []containeropt.Consent) error {
	stored := new(skepv1.SwarmConsents)
	for _, c := range allowed {
		stored.Allowed = append(stored.Allowed, string(c))
	}
	slices.Sort(stored.GetAllowed())
	stored.Allowed = slices.Compact(stored.GetAllowed())
	return consentSetting().Put(tx, random, stored)
}
