package signin

import (
	"bytes"
	"io"
	"regexp"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// clientSecret matches the characters that RFC 6749 allows in a secret.
var clientSecret = regexp.MustCompile(`^[ -~]+$`)

const maxClientSecret = 1000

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

// CheckSecret validates a new secret of a provider's client. Its errors do not contain the secret.
func CheckSecret(p *skepv1.IdentityProvider, secret string) error {
	switch {
	case len(secret) > maxClientSecret || !clientSecret.MatchString(secret):
		return model.Invalidf("provider %s: a client secret is one line of at most 1000 ASCII characters: give only the secret", p.GetName())
	case secret[0] == '{' && secret[len(secret)-1] == '}':
		return model.Invalidf("provider %s: the client secret is a JSON document: give only the value of its client_secret", p.GetName())
	}
	return nil
}

// CheckKeptSecret rejects a provider that would keep the secret of its predecessor, which may be nil, with another CA.
// The owner of that CA could pose as the provider, and receive the secret.
func CheckKeptSecret(old, p *skepv1.IdentityProvider) error {
	keepsSecret := old.GetHasSecret() && p.GetHasSecret() && SameClient(old, p)
	if keepsSecret && !bytes.Equal(old.GetCa(), p.GetCa()) {
		return model.Invalidf("provider %s cannot keep its client secret, because its CA changes: "+
			"give the secret again with --client-secret-file, or pass the previous --ca-file, if any", p.GetName())
	}
	return nil
}

// PutSecret stores the secret of a provider that PutProvider has stored. If it is empty, a provider that has a secret
// keeps the previous one. IDs are taken from random.
func PutSecret(tx *store.Tx, random io.Reader, p *skepv1.IdentityProvider, secret string) error {
	switch {
	case !p.GetHasSecret():
		return nil
	case secret != "":
		return secrets().Put(tx, random, p.GetName(), &skepv1.ProviderSecret{ClientSecret: secret})
	case SecretOf(tx.Snapshot(), p) == "":
		return model.Invalidf("provider %s has no secret for this issuer and client: give one with --client-secret-file", p.GetName())
	}
	return nil
}

func removeSecret(tx *store.Tx, provider string) error {
	r := secrets().Resource(tx.Snapshot(), provider)
	if r == nil {
		return nil
	}
	return tx.Remove(model.Resources, r.GetId())
}
