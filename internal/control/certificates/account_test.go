package certificates

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math/big"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/mholt/acmez/v3/acme"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/certs"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/store"
)

// signed is a JSON Web Signature.
type signed struct{ Protected, Payload, Signature string }

func decode(text string) []byte {
	data, _ := base64.RawURLEncoding.DecodeString(text)
	return data
}

func (s signed) signer() (kid, jwk string) {
	var header struct {
		KID string
		JWK json.RawMessage
	}
	_ = json.Unmarshal(decode(s.Protected), &header)
	return header.KID, string(header.JWK)
}

func (s signed) by(jwk string) bool {
	var point struct{ X, Y string }
	_ = json.Unmarshal([]byte(jwk), &point)
	key, err := ecdsa.ParseUncompressedPublicKey(elliptic.P256(), slices.Concat([]byte{4}, decode(point.X), decode(point.Y)))
	digest, signature := sha256.Sum256([]byte(s.Protected+"."+s.Payload)), decode(s.Signature)
	return err == nil && ecdsa.Verify(key, digest[:], new(big.Int).SetBytes(signature[:32]), new(big.Int).SetBytes(signature[32:]))
}

// serveAccount authenticates a request, and answers it if it concerns an account. It returns nil for other valid requests.
func (f *fakeAuthority) serveAccount(header http.Header, base, resource string, request signed) any {
	kid, jwk := request.signer()
	var payload struct {
		signed

		Status                 string
		ExternalAccountBinding signed
	}
	_ = json.Unmarshal(decode(request.Payload), &payload)
	id, _ := strconv.Atoi(strings.TrimPrefix(kid, base+"/account/"))
	if resource == "register" {
		external, _ := payload.ExternalAccountBinding.signer()
		id = slices.IndexFunc(f.accounts, func(a *fakeAccount) bool { return a.key == jwk })
		if id < 0 {
			if f.singleUse && slices.ContainsFunc(f.accounts, func(a *fakeAccount) bool { return a.external == external }) {
				return acme.Problem{Status: http.StatusForbidden, Type: acme.ProblemTypeUnauthorized, Detail: "the external account is used"}
			}
			id, f.accounts = len(f.accounts), append(f.accounts, &fakeAccount{key: jwk, external: external})
		}
	}
	switch a := f.accounts[id]; {
	case a.key == "":
		return acme.Problem{Status: http.StatusBadRequest, Type: acme.ProblemTypeAccountDoesNotExist, Detail: "no such account"}
	case f.verifies && !request.by(a.key):
		return acme.Problem{Status: http.StatusBadRequest, Type: acme.ProblemTypeMalformed, Detail: "JWS verification error"}
	case a.deactivated:
		return acme.Problem{Status: http.StatusForbidden, Type: acme.ProblemTypeUnauthorized, Detail: "the account is deactivated"}
	case resource == "key":
		_, a.key = payload.signer()
	case resource == "account":
		a.deactivated = payload.Status == acme.StatusDeactivated
	case resource != "register":
		return nil
	}
	header.Set("Location", fmt.Sprint(base, "/account/", id))
	return acme.Account{Status: acme.StatusValid}
}

// withAccount runs a test once the swarm has an account and a certificate.
func withAccount(t *testing.T, test func(w *world)) {
	t.Helper()
	inWorld(t, func(w *world) {
		w.ca.set(func() { w.ca.verifies = true })
		w.enable(&skepv1.EnableHTTPSRequest{Eab: new("first:c2VjcmV0")})
		w.route("web", shop)
		w.pass(time.Minute)
		test(w)
	})
}

// wantAccounts checks the authority's accounts, and that the swarm can renew with a key other than one that it has had.
func (w *world) wantAccounts(want string, former *skepv1.HTTPSKeys) {
	w.t.Helper()
	old := w.valid(shop)
	w.renew(shop)
	w.pass(time.Minute)
	var got []string
	w.ca.set(func() {
		for _, a := range w.ca.accounts {
			got = append(got, a.external+map[bool]string{true: "(deactivated)"}[a.deactivated])
		}
	})
	keys := certs.Keys().Get(w.state.View())
	if strings.Join(got, " ") != want || w.valid(shop).Equal(old) || string(keys.GetAccountKey()) == string(former.GetAccountKey()) ||
		keys.GetNextAccountKey() != nil || len(w.responses()) > 0 {
		w.t.Errorf("the accounts are %q, want %q; or the key or the certificate is the old one: %s", got, want, w.problems())
	}
	w.wantProblem()
}

// TestKeyChangeSurvivesLeaders ends the term before and after each request of a rollover and of a replacement.
func TestKeyChangeSurvivesLeaders(t *testing.T) {
	for replace, want := range map[bool]string{false: "first", true: "first(deactivated) first"} {
		for step, killed := 1, true; killed; step++ {
			withAccount(t, func(w *world) {
				former, calls := certs.Keys().Get(w.state.View()), 0
				w.ca.set(func() {
					w.ca.intercept = func() bool {
						calls++
						if calls == step {
							w.kill()
						}
						return calls == step
					}
				})
				w.must(w.admin.RenewAccount(w.t.Context(), &skepv1.RenewAccountRequest{Replace: replace}))
				w.pass(time.Second)
				w.ca.set(func() { killed, w.ca.intercept = calls >= step, nil })
				w.lead(0)
				w.pass(time.Minute)
				w.wantAccounts(want, former)
			})
		}
	}
}

func TestDeactivatedAccountIsReplaced(t *testing.T) {
	withAccount(t, func(w *world) {
		former := certs.Keys().Get(w.state.View())
		w.ca.set(func() { w.ca.accounts[0].deactivated = true })
		w.wantAccounts("first(deactivated) first", former)
	})
}

// TestFormerKeyPlacesNoOrder covers the moment between a change of the account and the restart of the hosts' goroutines.
func TestFormerKeyPlacesNoOrder(t *testing.T) {
	withAccount(t, func(w *world) {
		c, state := w.controller(0), w.state.View()
		h := newHost(c, routes.ServedHosts(state)[0], routes.Settings().Get(state).GetAcme(), certs.Keys().Get(state))
		h.authority = newAuthority(c, h.settings, h.keys)
		w.must(w.admin.RenewAccount(w.t.Context(), &skepv1.RenewAccountRequest{Replace: true}))
		w.pass(time.Minute)
		w.stop()
		w.renew(shop)

		ctx, cancel := context.WithTimeout(w.t.Context(), time.Minute)
		defer cancel()
		for ctx.Err() == nil && h.step(ctx) == nil {
			w.wantProblem()
		}
		w.lead(0)
		w.pass(time.Second)
		w.wantCount(shop, 2, 2)
	})
}

func TestRestoredKeyOfRolledAccount(t *testing.T) {
	withAccount(t, func(w *world) {
		saved := certs.Keys().Get(w.state.View())
		w.must(w.admin.RenewAccount(w.t.Context(), new(skepv1.RenewAccountRequest)))
		w.update(func(tx *store.Tx) error { return certs.Keys().Put(tx, rand.Reader, saved) })
		w.renew(shop)
		w.pass(5 * time.Minute)
		w.wantAccounts("first first", nil) //nolint:dupword // two accounts
	})
}

func TestRejectedExternalAccount(t *testing.T) {
	withAccount(t, func(w *world) {
		former := certs.Keys().Get(w.state.View())
		w.ca.set(func() { w.ca.singleUse = true })
		w.enable(&skepv1.EnableHTTPSRequest{Eab: new("second:c2VjcmV0")})
		w.pass(time.Minute)
		w.enable(&skepv1.EnableHTTPSRequest{Eab: new("first:c2VjcmV0")})
		w.pass(time.Minute)
		if _, err := w.admin.RenewAccount(w.t.Context(), new(skepv1.RenewAccountRequest)); err == nil {
			w.t.Error("a rollover has cancelled the change of the external account")
		}
		w.wantProblem("certificate-account", "the external account is used")
		w.enable(&skepv1.EnableHTTPSRequest{Eab: new("second:c2VjcmV0")})
		w.pass(5 * time.Minute)
		w.wantAccounts("first second", former)
	})
}

func TestExternalAccountThatIsUsedUp(t *testing.T) {
	withAccount(t, func(w *world) {
		former := certs.Keys().Get(w.state.View())
		w.ca.set(func() { w.ca.singleUse = true })
		if _, err := w.admin.RenewAccount(w.t.Context(), &skepv1.RenewAccountRequest{Replace: true}); err == nil || !strings.Contains(err.Error(), "--eab") {
			w.t.Errorf("the replacement: %v", err)
		}
		w.wantProblem("certificate-account", "the external account is used")
		w.renew(shop)
		w.pass(time.Minute)
		w.wantCount(shop, 2, 2) // with the former account
		w.enable(&skepv1.EnableHTTPSRequest{Eab: new("second:c2VjcmV0")})
		w.pass(time.Minute)
		w.wantAccounts("first(deactivated) second", former)
		w.enable(&skepv1.EnableHTTPSRequest{Eab: new("third:c2VjcmV0")})
		w.pass(time.Minute)
		w.wantAccounts("first(deactivated) second third", former)
	})
}
