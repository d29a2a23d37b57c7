package signin

import (
	"io"
	"math"
	"net/url"
	"regexp"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

var (
	providerName = regexp.MustCompile(`^[a-z0-9][a-z0-9_.-]{0,63}$`)
	asciiWord    = regexp.MustCompile(`^[!-~]{1,255}$`)
)

// Providers declares the identity providers, by name.
func Providers() store.Collection[*skepv1.IdentityProvider] {
	return store.Collection[*skepv1.IdentityProvider]{Kind: model.ProviderKind, Description: "identity providers, kept by skep sso"}
}

// ProviderOf returns the provider that a user signs in with, or nil.
func ProviderOf(s *store.Snapshot, u *skepv1.User) *skepv1.IdentityProvider {
	if u.GetSso() == nil {
		return nil
	}
	return Providers().Get(s.Whole(), u.GetSso().GetProvider())
}

// ForPeople reports whether people sign in with a provider in a browser. Otherwise it issues tokens to CI jobs.
func ForPeople(p *skepv1.IdentityProvider) bool { return p.GetClientId() != "" }

// CheckProvider validates the settings of a provider.
func CheckProvider(p *skepv1.IdentityProvider) error {
	name := p.GetName()
	switch {
	case !providerName.MatchString(name):
		return model.Invalidf("provider %q: a name has up to 64 lower-case letters, digits and .-_, and begins with a letter or digit", name)
	case !isIssuer(p.GetIssuer()):
		return model.Invalidf("provider %s: the issuer must be an https:// URL without credentials, query or fragment: "+
			"use the claim iss of its tokens", name)
	case ForPeople(p) && !asciiWord.MatchString(p.GetClientId()):
		return model.Invalidf("provider %s: %q is not a client ID: copy it from the provider, without spaces", name, p.GetClientId())
	case !ForPeople(p) && len(p.GetScopes()) > 0:
		return model.Invalidf("provider %s: only people request scopes: add a client ID, or remove the scopes", name)
	case !ForPeople(p) && (p.GetHasSecret() || p.GetCallbackPort() != 0):
		return model.Invalidf("provider %s: only people need a client secret or a callback port: add a client ID, or remove them", name)
	case p.GetCallbackPort() > math.MaxUint16:
		return model.Invalidf("provider %s: %d is not a port: choose a callback port up to 65535", name, p.GetCallbackPort())
	}
	for _, scope := range p.GetScopes() {
		if !asciiWord.MatchString(scope) {
			return model.Invalidf("provider %s: %q is not a scope: give each one separately, without spaces", name, scope)
		}
	}
	if len(p.GetCa()) == 0 {
		return nil
	}
	if strings.Contains(string(p.GetCa()), "PRIVATE KEY") { // it would be published in login files
		return model.Invalidf("provider %s: its CA file contains a private key: give only the certificates", name)
	}
	if certs, err := pki.ParseCerts(p.GetCa()); err != nil || len(certs) == 0 {
		return model.Invalidf("provider %s: its CA is not a certificate in PEM: it must begin with -----BEGIN CERTIFICATE-----", name)
	}
	return nil
}

func isIssuer(text string) bool {
	u, err := url.Parse(text)
	if err != nil || !asciiWord.MatchString(text) || strings.ContainsAny(text, "?#") {
		return false
	}
	return u.Scheme == "https" && u.Hostname() != "" && u.User == nil
}

// UsersOf returns the names of the users who sign in with a provider, sorted.
func UsersOf(s *store.Snapshot, provider string) []string {
	var names []string
	for _, u := range users.Users(s) {
		if u.GetSso() != nil && strings.EqualFold(u.GetSso().GetProvider(), provider) {
			names = append(names, u.GetName())
		}
	}
	return names
}

// SameClient reports whether two providers, which may be nil, have the same issuer and client.
func SameClient(a, b *skepv1.IdentityProvider) bool {
	return a.GetIssuer() == b.GetIssuer() && a.GetClientId() == b.GetClientId()
}

// PutProvider creates or replaces a provider. Another issuer or client removes its secret, and revokes the sessions of its
// users, whose rules must be safe with it too. IDs are taken from random.
func PutProvider(tx *store.Tx, random io.Reader, p *skepv1.IdentityProvider) error {
	old := Providers().Get(tx.Snapshot(), p.GetName())
	if err := Providers().Put(tx, random, p.GetName(), p); err != nil {
		return err
	}
	if !p.GetHasSecret() || !SameClient(old, p) {
		if err := removeSecret(tx, p.GetName()); err != nil {
			return err
		}
	}
	if SameClient(old, p) {
		return nil
	}
	for _, name := range UsersOf(tx.Snapshot(), p.GetName()) {
		u := users.Find(tx.Snapshot(), name)
		if err := checkPinned(name, u.GetSso(), p); err != nil {
			return err
		}
		if err := Revoke(u, random); err != nil {
			return err
		}
		if err := users.Put(tx, random, u); err != nil {
			return err
		}
	}
	return nil
}

// RemoveProvider deletes a provider and its secret, unless users sign in with it.
func RemoveProvider(tx *store.Tx, name string) error {
	r := Providers().Resource(tx.Snapshot(), name)
	if r == nil {
		return ProviderNotFound(name)
	}
	if names := UsersOf(tx.Snapshot(), name); len(names) > 0 {
		return model.Errorf(model.Precondition, "provider %s has users: remove them first, with `skep user rm %s`",
			name, strings.Join(names, " "))
	}
	if err := removeSecret(tx, name); err != nil {
		return err
	}
	return tx.Remove(model.Resources, r.GetId())
}

// ProviderNotFound returns the error for an unknown provider.
func ProviderNotFound(name string) error {
	return model.Errorf(model.NotFound, "this swarm has no identity provider %q: `skep sso ls` lists them, and `skep sso add` adds one", name)
}
