package signin

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/pki"
)

const (
	// clockSkew is how far the clocks of providers and of successive leaders may differ.
	clockSkew = 5 * time.Minute
	// maxTokenAge bounds how long a used token is remembered. Those of GitLab are valid until the job's timeout.
	maxTokenAge = 24 * time.Hour
)

// Token is an ID token whose signature and issuer have been verified.
type Token struct {
	// Payload is the JSON that was signed. It identifies the token, whose text does not: its holder can alter the
	// encoding, and an ECDSA signature, and they stay valid.
	Payload          []byte
	Claims           Claims
	IssuedAt, Expiry time.Time
	// LacksUserInfo is true if the provider's UserInfo endpoint could not be read, so that claims may be missing.
	LacksUserInfo bool
}

// ends returns when the token is no longer accepted.
func (t Token) ends() time.Time {
	if limit := t.IssuedAt.Add(maxTokenAge); limit.Before(t.Expiry) {
		return limit
	}
	return t.Expiry
}

// Audience returns the audience of the tokens with which jobs sign in to the swarm that has a user CA.
func Audience(authority *x509.Certificate) string { return "skep:" + pki.Digest(authority) }

// Binding ties a sign-in to a swarm's audience, a user and the key of a certificate request. It is the nonce of a person's
// token.
func Binding(audience, user string, csrPEM []byte) (string, error) {
	csr, err := pki.ParseCSR(csrPEM)
	if err != nil {
		return "", err
	}
	return digest(fmt.Appendf(nil, "%s\n%s\n%s", audience, strings.ToLower(user), csr.RawSubjectPublicKeyInfo)), nil
}

func digest(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

func (t Token) checkTimes(now time.Time) error {
	switch {
	case t.IssuedAt.IsZero():
		return denyf("the token lacks the claim iat: use an OpenID Connect ID token")
	case t.IssuedAt.After(now.Add(clockSkew)):
		return denyf("the token was issued in the future, at %s: check the clocks of the managers", t.IssuedAt.UTC().Format(time.RFC3339))
	case !t.ends().After(now):
		return denyf("the token was accepted until %s: get a new one", t.ends().UTC().Format(time.RFC3339))
	}
	return nil
}

// checkRecipient rejects a token that was requested for anything else than this sign-in.
func (t Token) checkRecipient(p *skepv1.IdentityProvider, audience, binding string) error {
	audiences, party := t.Claims.values("aud"), t.Claims.text("azp")
	if !ForPeople(p) {
		if !slices.Equal(audiences, []string{audience}) { // each other audience could present it here
			return denyf("the token has the audience %.200q: request one only for %s", strings.Join(audiences, ", "), audience)
		}
		return nil
	}
	isForOtherClient := party != "" && party != p.GetClientId()
	if isForOtherClient || !slices.Contains(audiences, p.GetClientId()) {
		return denyf("the token was issued to another client than that of provider %s: ask an admin for a new login file", p.GetName())
	}
	if t.Claims.text("nonce") != binding {
		return denyf("the token's nonce is for another swarm, user or key: run `skep login` again")
	}
	return nil
}
