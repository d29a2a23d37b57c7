package accounts_test

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/signin"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/sim/fakeidp"
)

const clientSecret = "hunter2+/ &"

func (s *ssoSwarm) replace(p *skepv1.IdentityProvider, hasSecret bool, secret string) (*skepv1.ProviderInfo, error) {
	p.HasSecret = hasSecret
	return s.AddProvider(s.t.Context(), &skepv1.AddProviderRequest{Provider: p, Replace: true, ClientSecret: secret})
}

// personFor returns a request without a token, and the claims of a person's token for it.
func (s *ssoSwarm) personFor(user string) (*skepv1.SignInRequest, claims) {
	req := s.request(user, "")
	nonce, err := signin.Binding(s.audience, user, req.GetCsr())
	s.must(nil, err)
	return req, fakeidp.Person(nonce)
}

func TestLifeOfClientSecret(t *testing.T) {
	s, other := newSSOSwarm(t), fakeidp.New(t)
	wantStored := func(want bool) {
		t.Helper()
		found := false
		for r := range s.state.View().Resources() {
			found = found || r.GetKind() == model.ProviderSecretKind
		}
		list, err := s.ListProviders(t.Context(), nil)
		if found != want || err != nil || strings.Contains(fmt.Sprint(list), "hunter2") {
			t.Errorf("a secret is stored: %v; the providers are %v, %v", found, list, err)
		}
	}
	people, withPort := s.idp.Spec("people", "skep"), s.idp.Spec("people", "skep")
	withPort.CallbackPort = 5556
	s.refused("add a client ID")(s.replace(s.idp.Spec("jobs", ""), false, clientSecret))
	s.refused("one line")(s.replace(people, false, "a\nb"))
	s.refused("JSON document")(s.replace(people, false, `{"web":{"client_secret":"a"}}`))
	s.refused("has no secret")(s.replace(people, true, ""))

	s.must(s.replace(people, false, clientSecret))
	s.must(s.replace(withPort, true, ""))
	s.refused("has no secret for this issuer")(s.replace(other.Spec("people", "skep"), true, ""))
	s.refused("has no secret for this issuer")(s.replace(s.idp.Spec("people", "wiki"), true, ""))
	otherCA := s.idp.Spec("people", "skep")
	otherCA.Ca = slices.Concat(s.idp.CA, other.CA)
	s.refused("because its CA changes")(s.replace(otherCA, true, ""))
	wantStored(true)
	s.must(s.replace(otherCA, false, clientSecret))
	s.must(s.replace(people, false, ""))
	wantStored(false)
	s.must(s.replace(people, false, clientSecret))
	s.must(s.RemoveProvider(t.Context(), &skepv1.RemoveProviderRequest{Name: "PEOPLE"}))
	wantStored(false)
}

func TestLeaderRedeemsCode(t *testing.T) {
	s := newSSOSwarm(t)
	s.addUser("devs", "people", "groups=shop")
	req, person := s.personFor("devs")
	s.idp.Mux.HandleFunc("/stolen", func(http.ResponseWriter, *http.Request) { t.Error("a redirect was followed") })
	s.idp.Mux.HandleFunc("POST /token", func(w http.ResponseWriter, r *http.Request) {
		refuse := func(code string) {
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(http.StatusBadRequest)
			fmt.Fprintf(w, `{"error": %q, "error_description": %q}`, code, clientSecret)
		}
		switch _, secret, _ := r.BasicAuth(); {
		case secret != url.QueryEscape(clientSecret):
			refuse("invalid_client")
		case r.FormValue("code") == "good" && r.FormValue("code_verifier") == "verifier":
			s.idp.Respond(w, claims{"access_token": "a", "id_token": s.idp.Sign(person)})
		case r.FormValue("code") == "moved":
			http.Redirect(w, r, "/stolen", http.StatusTemporaryRedirect)
		case r.FormValue("code") == "outage":
			http.Error(w, clientSecret, http.StatusBadGateway)
		default:
			refuse(r.FormValue("code"))
		}
	})
	signIn := func(code, uri string) (*skepv1.SignInResponse, error) {
		req.Code = &skepv1.AuthorizationCode{Code: code, Verifier: "verifier", RedirectUri: uri}
		resp, err := s.SignIn(t.Context(), req)
		if strings.Contains(fmt.Sprint(err), "hunter2") {
			t.Errorf("the error has the secret: %v", err)
		}
		return resp, err
	}
	const uri = "http://127.0.0.1:5556/callback/127.0.0.1"
	s.refused("--client-secret-file")(signIn("good", uri))
	s.must(s.replace(s.idp.Spec("people", "skep"), false, clientSecret))
	for code, want := range map[string]string{
		"invalid_grant": "sign in again", clientSecret: "(no error code)", "moved": "refused the code", "outage": "try again later", "": "incomplete",
	} {
		s.refused(want)(signIn(code, uri))
	}
	s.refused("new login file")(signIn("good", "http://127.0.0.1:5556/callback/former.example"))
	s.refused("new login file")(signIn("good", "https://admin.example/callback/127.0.0.1"))
	s.must(signIn("good", uri))
	req.Csr = fakeidp.NewCSR(t)
	s.refused("nonce is for another")(signIn("good", uri))
}

func TestClaimsOfUserInfo(t *testing.T) {
	s := newSSOSwarm(t)
	s.addUser("devs", "people", "groups=shop")
	s.addUser("alice", "people", "email=alice@example.com")
	var info atomic.Value
	s.idp.HasUserInfo.Store(true)
	s.idp.Mux.HandleFunc("/userinfo", func(w http.ResponseWriter, r *http.Request) {
		if more := info.Load().(claims); more != nil && r.Header.Get("Authorization") == "Bearer access" {
			s.idp.Respond(w, claims{"sub": "248289761001"}.With(more))
		} else {
			w.WriteHeader(http.StatusBadGateway)
		}
	})
	verified, shop := claims{"email": "alice@example.com", "email_verified": true}, claims{"groups": []string{"shop"}}
	digest := sha256.Sum256([]byte("access"))
	bound := claims{"at_hash": base64.RawURLEncoding.EncodeToString(digest[:16])}
	for _, c := range []struct {
		user        string
		token, info claims
		want        string
	}{
		{"devs", claims{"groups": nil}, shop, "<nil>"},
		{"devs", nil, nil, "<nil>"},
		{"devs", claims{"groups": nil}, nil, "could not read the provider's UserInfo"},
		{"devs", claims{"groups": nil, "at_hash": "of-another-token"}, shop, "could not read the provider's UserInfo"},
		{"devs", claims{"groups": "staff"}, shop, `groups is "staff"`},
		{"devs", claims{"groups": nil}, shop.With(claims{"sub": "bob"}), "could not read the provider's UserInfo"},
		{"devs", claims{"groups": nil, "at_hash": nil}, shop, "could not read the provider's UserInfo"},
		{"devs", nil, claims{"sub": "bob"}, "<nil>"},
		{"devs", nil, claims{"sub": nil}, "<nil>"},
		{"devs", claims{"aud": nil}, claims{"aud": "skep"}, "another client"},
		{"alice", claims{"email": nil, "email_verified": nil}, verified, "<nil>"},
		{"alice", claims{"email_verified": nil}, verified, "<nil>"},
		{"alice", claims{"email_verified": nil}, verified.With(claims{"email": "bob@example.com"}), "sends no claim email_verified"},
		{"alice", claims{"email": nil}, verified.With(claims{"email_verified": nil}), "lacks the claim email"},
		{"alice", claims{"email_verified": false}, verified, "mark it as verified"},
		{"alice", claims{"email_verified": nil, "oid": "4-7", "tid": "1"}, claims{}, "`skep user set alice --claim oid=4-7`"},
	} {
		req, person := s.personFor(c.user)
		req.Token, req.AccessToken = s.idp.Sign(person.With(bound).With(c.token)), "access"
		info.Store(c.info)
		s.refused(c.want)(s.SignIn(t.Context(), req))
	}
	// The leader needs no at_hash for the tokens that it gets itself.
	byCode, member := s.personFor("devs")
	s.idp.Mux.HandleFunc("POST /token", func(w http.ResponseWriter, _ *http.Request) {
		s.idp.Respond(w, claims{"access_token": "access", "id_token": s.idp.Sign(member.With(claims{"groups": nil}))})
	})
	info.Store(shop)
	byCode.Code = &skepv1.AuthorizationCode{Code: "c", Verifier: "v", RedirectUri: "http://127.0.0.1:5556/callback/127.0.0.1"}
	s.must(s.SignIn(t.Context(), byCode))

	s.must(s.ChangeUser(t.Context(), &skepv1.ChangeUserRequest{Name: "alice", Sso: &skepv1.SignInRule{Claims: []string{"oid=4-7"}}}))
	req, person := s.personFor("alice")
	req.Token = s.idp.Sign(person.With(claims{"email_verified": nil, "oid": "4-7", "tid": "1"}))
	s.must(s.SignIn(t.Context(), req))
}

func TestJobsOfForgejo(t *testing.T) {
	const subject = "repo:example/shop:environment:production"
	s := newSSOSwarm(t)
	s.addUser("by-subject", "jobs", "sub="+subject)
	s.addUser("by-run", "jobs", "run_id=302")
	gitHub := fakeidp.GitHub(s.audience)
	forgejo := gitHub.With(claims{"repository_id": nil, "repository_owner_id": nil})
	for _, c := range []struct {
		user  string
		token claims
		want  string
	}{
		{"by-subject", forgejo, "<nil>"},
		{"by-subject", forgejo.With(claims{"sub": "repo:other/shop"}), "claim sub is"},
		{"by-subject", forgejo.With(claims{"event_name": "pull_request_target"}), "forks start them"},
		{"by-subject", forgejo.With(claims{"event_name": "issue_comment"}), "outsiders can cause"},
		{"by-run", forgejo, "the claim sub=" + subject},
		{"by-run", forgejo.With(claims{"sub": subject + subject + "/ü $x's\n"}), "'sub=" + subject + subject + "/ü $x'\\''s\ufffd'"},
		{"by-subject", gitHub, "require the claim repository_id"},
		{"by-subject", gitHub.With(claims{"repository_id": nil}), "require the claim repository_id"},
		{"by-subject", fakeidp.GitLab(s.audience).With(claims{"sub": subject, "project_id": nil, "namespace_id": nil}), "claim project_id"},
	} {
		s.refused(c.want)(s.SignIn(t.Context(), s.request(c.user, s.idp.Sign(c.token.With(claims{"jti": rand.Text()})))))
	}
}
