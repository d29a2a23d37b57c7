package signin

import (
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// secrets declares the client secrets, by the name of their provider.
func secrets() store.Collection[*skepv1.ProviderSecret] {
	return store.Collection[*skepv1.ProviderSecret]{Kind: model.ProviderSecretKind, Description: "client secrets, kept by skep sso"}
}

// SecretOf returns the secret of a provider's client, or "" if it has none. The provider must be from the same snapshot.
func SecretOf(s *store.Snapshot, p *skepv1.IdentityProvider) string {
	if !p.GetHasSecret() {
		return ""
	}
	return secrets().Get(s.Whole(), p.GetName()).GetClientSecret()
}
