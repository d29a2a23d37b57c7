package accounts_test

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/accounts"
	"github.com/skep-dev/skep/internal/control/features/teamadmin"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/access/signin"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/platform/wire"
	"github.com/skep-dev/skep/internal/sim/fakeidp"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

type claims = fakeidp.Claims

// ssoSwarm has the providers jobs and people, and the user ci.
type ssoSwarm struct {
	*accounts.Server

	t        *testing.T
	state    *replica.Memory
	idp      *fakeidp.Provider
	audience string
}

func newSSOSwarm(t *testing.T) *ssoSwarm {
	t.Helper()
	state := fixture.NewState(t, fixture.WithRoot(fixture.NewRoot(t)))
	s := &ssoSwarm{Server: accounts.New(state, rand.Reader), t: t, state: state, idp: fakeidp.New(t)}
	for name, client := range map[string]string{"jobs": "", "people": "skep"} {
		s.must(s.AddProvider(t.Context(), &skepv1.AddProviderRequest{Provider: s.idp.Spec(name, client)}))
	}
	s.addUser("ci", "jobs", "repository_id=4711", "environment=production")
	root, err := users.Authority(state.View())
	s.must(nil, err)
	s.audience = signin.Audience(root.Certs[0])
	return s
}

func (s *ssoSwarm) must(_ any, err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// refused returns a function that checks the results of a call for an error with a text.
func (s *ssoSwarm) refused(text string) func(any, error) {
	return func(_ any, err error) {
		s.t.Helper()
		if !strings.Contains(fmt.Sprint(err), text) {
			s.t.Errorf("got %v, want %q", err, text)
		}
	}
}

func (s *ssoSwarm) addUser(name, provider string, required ...string) {
	s.t.Helper()
	s.must(s.AddUser(s.t.Context(), &skepv1.AddUserRequest{
		Name: name, Role: "admin", Certificate: &skepv1.CertificateRequest{Host: "192.0.2.1"},
		Sso: &skepv1.SignInRule{Provider: provider, Claims: required},
	}))
}

func (s *ssoSwarm) request(user, token string) *skepv1.SignInRequest {
	return &skepv1.SignInRequest{User: user, Token: token, Csr: fakeidp.NewCSR(s.t)}
}

// signInJob returns the request of a job that has signed in as ci, and the context of its calls.
func (s *ssoSwarm) signInJob() (*skepv1.SignInRequest, context.Context) {
	s.t.Helper()
	req := s.request("ci", s.idp.Sign(fakeidp.GitHub(s.audience)))
	resp, err := s.SignIn(s.t.Context(), req)
	s.must(nil, err)
	return req, wire.WithPrincipal(s.t.Context(), &skepv1.Person{User: "ci", Certificate: resp.GetDigest()})
}

func (s *ssoSwarm) applyRule(ctx context.Context, rule *skepv1.SignInRule) (*skepv1.PolicyPlan, error) {
	return teamadmin.New(s.state, rand.Reader).ApplyPolicy(ctx, &skepv1.ApplyPolicyRequest{
		Sections: []string{"users"}, Policy: &skepv1.SwarmPolicy{Users: []*skepv1.PolicyUser{{Name: "ci", Role: "admin", Sso: rule}}},
	})
}

func TestTokensOfJobs(t *testing.T) {
	s := newSSOSwarm(t)
	s.addUser("pipeline", "jobs", "project_id=4711", "ref_protected=true", "runner_id=1")
	s.addUser("by-name", "jobs", "sub=project_path:example/shop:ref_type:branch:ref:main")
	s.addUser("chained", "jobs", "repository_owner_id=47", "event_name=workflow_run")
	s.must(s.AddUser(t.Context(), &skepv1.AddUserRequest{Name: "keyed", Certificate: certificateRequest(t, time.Hour)}))
	gitHub := func(more claims) string { return s.idp.Sign(fakeidp.GitHub(s.audience).With(more)) }
	gitLab := func(more claims) string { return s.idp.Sign(fakeidp.GitLab(s.audience).With(more)) }
	for user, token := range map[string]string{"CI": gitHub(nil), "pipeline": gitLab(nil), "chained": gitHub(claims{"event_name": "workflow_run"})} {
		resp, err := s.SignIn(t.Context(), s.request(user, token))
		if resp.GetIdentity() != "example/shop run 302 by alice" || time.Until(resp.GetEnds().AsTime()).Round(time.Minute) != time.Hour {
			t.Errorf("%s: %v, %v", user, resp, err)
		}
	}
	now, other := time.Now().Unix(), fakeidp.New(t)
	unsigned := base64.RawURLEncoding.EncodeToString([]byte(`{"alg":"none"}`)) + "." + strings.Split(gitHub(nil), ".")[1] + "."
	symmetric := s.idp.SignWith(jose.SigningKey{Algorithm: jose.HS256, Key: make([]byte, 32)}, fakeidp.GitHub(s.audience))
	for _, c := range []struct{ user, token, want string }{
		{"ci", gitHub(claims{"repository_id": "47110", "environment": "guess"}), `run 302 by alice: the token's claim repository_id is "47110"`},
		{"ci", gitHub(claims{"environment": "Production"}), "claim environment is"},
		{"ci", gitHub(claims{"environment": nil}), "lacks the claim environment"},
		{"ci", gitHub(claims{"event_name": "pull_request_target"}), "forks start them"},
		{"ci", gitHub(claims{"event_name": "workflow_run"}), "outsiders can cause"},
		{"ci", gitHub(claims{"event_name": "issue_comment"}), "outsiders can cause"},
		{"ci", gitHub(claims{"event_name": "pull_request_review"}), "outsiders can cause"},
		{"ci", gitHub(claims{"event_name": "pull_request_review_comment"}), "outsiders can cause"},
		{"ci", gitHub(claims{"aud": "skep:another"}), "request one only for " + s.audience},
		{"ci", gitHub(claims{"aud": []string{s.audience, "vault"}}), "request one only for"},
		{"ci", gitHub(claims{"aud": nil}), "request one only for"},
		{"ci", gitHub(claims{"exp": now - 1}), "expired"},
		{"ci", gitHub(claims{"exp": nil}), "expired"},
		{"ci", gitHub(claims{"nbf": now + 3600}), "not before"},
		{"ci", gitHub(claims{"iat": now + 3600}), "in the future"},
		{"ci", gitHub(claims{"iat": nil}), "lacks the claim iat"},
		{"ci", gitHub(claims{"sub": nil}), "lacks the claim sub"},
		{"ci", gitHub(claims{"iss": other.Issuer}), "different provider"},
		{"ci", other.Sign(fakeidp.GitHub(s.audience)), "failed to verify id token signature"},
		{"ci", unsigned, "unexpected signature algorithm"},
		{"ci", symmetric, "unexpected signature algorithm"},
		{"ci", "", "malformed"},
		{"pipeline", gitLab(claims{"ref_protected": "false"}), "claim ref_protected is"},
		{"by-name", gitLab(nil), "require the claim project_id or namespace_id"},
		{"keyed", gitHub(nil), `no user "keyed" with single sign-on`},
		{"missing", gitHub(nil), `no user "missing" with single sign-on`},
	} {
		s.refused(c.want)(s.SignIn(t.Context(), s.request(c.user, c.token)))
	}
	if other.Requests.Load() > 0 {
		t.Error("the swarm has contacted an issuer that a token named")
	}
}

func TestTokensOfPeople(t *testing.T) {
	s, csr := newSSOSwarm(t), fakeidp.NewCSR(t)
	s.addUser("devs", "people", "groups=shop")
	s.addUser("alice", "people", "email=alice@example.com")
	nonce := func(audience, user string, csr []byte) string {
		text, err := signin.Binding(audience, user, csr)
		s.must(nil, err)
		return text
	}
	signIn := func(user string, more claims) (*skepv1.SignInResponse, error) {
		token := s.idp.Sign(fakeidp.Person(nonce(s.audience, user, csr)).With(more))
		return s.SignIn(t.Context(), &skepv1.SignInRequest{User: user, Token: token, Csr: csr})
	}
	for identity, more := range map[string]claims{"alice@example.com": nil, "alice id 248289761001": {"email_verified": false}} {
		resp, err := signIn("devs", more)
		if resp.GetIdentity() != identity || time.Until(resp.GetEnds().AsTime()).Round(time.Minute) != 8*time.Hour {
			t.Errorf("%v, %v, want %s", resp, err, identity)
		}
	}
	s.must(signIn("alice", nil))
	s.refused("has not verified")(signIn("alice", claims{"email_verified": nil}))
	s.refused("claim groups is")(signIn("devs", claims{"groups": []string{"shopping", "staff, shop"}}))
	s.refused("another client")(signIn("devs", claims{"aud": "wiki"}))
	s.refused("another client")(signIn("devs", claims{"aud": []string{"wiki", "skep"}, "azp": "wiki"}))
	for _, wrong := range []any{nil, nonce("skep:x", "devs", csr), nonce(s.audience, "alice", csr), nonce(s.audience, "devs", fakeidp.NewCSR(t))} {
		s.refused("nonce is for another")(signIn("devs", claims{"nonce": wrong}))
	}
}

func TestTokenWorksOnce(t *testing.T) {
	s := newSSOSwarm(t)
	payload := fakeidp.GitHub(s.audience)
	var (
		clients  sync.WaitGroup
		accepted atomic.Int32
	)
	for range 20 {
		req := s.request("ci", s.idp.Sign(payload)) // each with another ECDSA signature
		clients.Go(func() {
			if _, err := s.SignIn(t.Context(), req); err == nil {
				accepted.Add(1)
			}
		})
	}
	if clients.Wait(); accepted.Load() != 1 {
		t.Errorf("one payload was accepted %d times", accepted.Load())
	}

	req, job := s.signInJob()
	s.Server = accounts.New(s.state, rand.Reader) // another leader
	if again, err := s.SignIn(t.Context(), req); again.GetDigest() != wire.PrincipalOf(job).GetCertificate() {
		t.Errorf("a retry got %v, %v", again, err)
	}
	s.refused("already been used")(s.SignIn(t.Context(), s.request("ci", req.GetToken())))
	s.addUser("other", "jobs", "repository_id=4711")
	s.refused("already been used")(s.SignIn(t.Context(), &skepv1.SignInRequest{User: "other", Token: req.GetToken(), Csr: req.GetCsr()}))
}

func TestRevocationOfSessions(t *testing.T) {
	ctx, wider := t.Context(), &skepv1.SignInRule{Provider: "jobs", Claims: []string{"repository_id=4711"}}
	for name, revoke := range map[string]func(*ssoSwarm){
		"renew": func(s *ssoSwarm) {
			s.must(s.RenewUser(ctx, &skepv1.RenewUserRequest{Name: "ci", Revoke: true, Certificate: new(skepv1.CertificateRequest)}))
		},
		"claims": func(s *ssoSwarm) { s.must(s.ChangeUser(ctx, &skepv1.ChangeUserRequest{Name: "ci", Sso: wider})) },
		"policy": func(s *ssoSwarm) { s.must(s.applyRule(ctx, wider)) },
		"CA":     func(s *ssoSwarm) { s.must(s.RotateAuthority(ctx, new(skepv1.RotateAuthorityRequest))) },
		"issuer": func(s *ssoSwarm) {
			s.must(s.AddProvider(ctx, &skepv1.AddProviderRequest{Provider: fakeidp.New(s.t).Spec("jobs", ""), Replace: true}))
		},
		"added again": func(s *ssoSwarm) {
			s.must(s.RemoveUser(ctx, &skepv1.RemoveUserRequest{Name: "ci"}))
			s.addUser("ci", "jobs", "repository_id=4711", "environment=production")
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSSOSwarm(t)
			req, job := s.signInJob()
			// Writes that change nothing revoke nothing.
			s.must(s.applyRule(ctx, &skepv1.SignInRule{Provider: "Jobs", Claims: []string{"repository_id=4711", "environment=production"}}))
			s.must(s.AddProvider(ctx, &skepv1.AddProviderRequest{Provider: s.idp.Spec("jobs", ""), Replace: true}))
			s.must(s.ListUsers(job, nil))
			revoke(s)
			s.refused("was revoked")(s.ListUsers(job, nil))
			s.refused("PermissionDenied")(s.SignIn(ctx, req))
		})
	}
}

func TestSSOUserHasNoPermanentKey(t *testing.T) {
	s, ctx := newSSOSwarm(t), t.Context()
	_, job := s.signInJob()
	s.refused("cannot renew themselves")(s.RenewOwnCertificate(job, &skepv1.RenewOwnCertificateRequest{Csr: fakeidp.NewCSR(t)}))
	s.refused("cannot renew themselves")(s.ChangeUser(ctx, &skepv1.ChangeUserRequest{Name: "ci", SelfRenew: new(true)}))
	s.refused("only by single sign-on")(s.RenewUser(ctx, &skepv1.RenewUserRequest{Name: "ci", Certificate: certificateRequest(t, time.Hour)}))

	keyed, err := s.AddUser(ctx, &skepv1.AddUserRequest{Name: "keyed", Certificate: certificateRequest(t, time.Hour)})
	s.must(nil, err)
	s.must(s.ChangeUser(ctx, &skepv1.ChangeUserRequest{Name: "keyed", Sso: &skepv1.SignInRule{Provider: "people", Claims: []string{"sub=1"}}}))
	s.refused("was revoked")(users.AccessOf(s.state.View(), &skepv1.Person{User: "keyed", Certificate: keyed.GetInfo().GetDigest()}))
	if problems := accounts.Problems(ctx, s.state.View()); len(problems) > 0 {
		t.Errorf("login files have expired: %q", problems)
	}
}

func TestRefusedChangesOfSSO(t *testing.T) {
	s, ctx := newSSOSwarm(t), t.Context()
	_, job := s.signInJob()
	rule := &skepv1.SignInRule{Provider: "jobs", Claims: []string{"repository_id=1"}}
	s.refused("yourself")(s.ChangeUser(job, &skepv1.ChangeUserRequest{Name: "ci", Sso: rule}))
	s.refused("yourself")(s.AddProvider(job, &skepv1.AddProviderRequest{Provider: s.idp.Spec("jobs", "skep"), Replace: true}))
	s.refused("revoke your certificate")(s.applyRule(job, rule))
	s.refused("no admin who can sign in")(s.applyRule(ctx, nil))
	s.refused("another project")(s.applyRule(ctx, &skepv1.SignInRule{Provider: "jobs", Claims: []string{"ref=main"}}))
	s.refused("add --replace")(s.AddProvider(ctx, &skepv1.AddProviderRequest{Provider: s.idp.Spec("jobs", "")}))
	s.refused("skep user rm ci")(s.RemoveProvider(ctx, &skepv1.RemoveProviderRequest{Name: "JOBS"}))
	s.addUser("devs", "people", "groups=shop")
	s.refused("another project")(s.AddProvider(ctx, &skepv1.AddProviderRequest{Provider: s.idp.Spec("people", ""), Replace: true}))
}
