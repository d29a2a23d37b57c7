package signin_test

import (
	"crypto/rand"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/access/signin"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fakeidp"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// swarm has one user with single sign-on.
type swarm struct {
	t        *testing.T
	state    *replica.Memory
	user     *skepv1.User
	audience string
}

func newSwarm(t *testing.T, clientID, claim string) *swarm {
	t.Helper()
	s := &swarm{t: t, state: fixture.NewState(t), user: &skepv1.User{Name: "u", Role: "operator"}}
	wantError(t, s.update(func(tx *store.Tx) error {
		root, err := users.NeedAuthority(tx, rand.Reader, tx.Now())
		s.audience = signin.Audience(root.Certs[0])
		return errors.Join(err,
			signin.PutProvider(tx, rand.Reader, &skepv1.IdentityProvider{Name: "p", Issuer: "https://id.example.com", ClientId: clientID}),
			signin.SetRule(tx.Snapshot(), rand.Reader, s.user, &skepv1.SignInRule{Provider: "p", Claims: []string{claim}}),
			users.Put(tx, rand.Reader, s.user))
	}), "")
	return s
}

func (s *swarm) update(change func(*store.Tx) error) error {
	_, err := s.state.Update(s.t.Context(), change)
	return err
}

// exchange signs in, and expects an error with a text unless that is empty.
func (s *swarm) exchange(claims fakeidp.Claims, csr []byte, want string) (session *skepv1.SignInSession) {
	s.t.Helper()
	wantError(s.t, s.update(func(tx *store.Tx) (err error) {
		session, err = signin.Exchange(tx, rand.Reader, s.user, claims.Verified(s.t), csr)
		return err
	}), want)
	return session
}

func TestLimitOfUser(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, csr := newSwarm(t, "", "project_id=4711"), fakeidp.NewCSR(t)
		for range 200 {
			s.exchange(fakeidp.GitLab(s.audience), csr, "")
		}
		s.exchange(fakeidp.GitLab(s.audience), csr, "already has 200 valid certificates")
		time.Sleep(70 * time.Minute)
		for range 4 {
			s.exchange(fakeidp.GitLab(s.audience), csr, "")
		}
		if n := len(users.Sessions().List(s.state.View(), "")); n != 4 {
			t.Errorf("%d records are left, want 4", n)
		}
	})
}

func TestOnePersonCannotLockOutAGroup(t *testing.T) {
	s, csr := newSwarm(t, "skep", "groups=shop"), fakeidp.NewCSR(t)
	nonce, err := signin.Binding(s.audience, "u", csr)
	wantError(t, err, "")
	for range 20 {
		s.exchange(fakeidp.Person(nonce), csr, "")
	}
	s.exchange(fakeidp.Person(nonce).With(fakeidp.Claims{"email": "new@example.com"}), csr, "you already have 20")
	s.exchange(fakeidp.Person(nonce).With(fakeidp.Claims{"sub": "another"}), csr, "")
}

func TestTokenThatOutlivesItsCertificate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, csr := newSwarm(t, "", "project_id=4711"), fakeidp.NewCSR(t)
		long := fakeidp.GitLab(s.audience).With(fakeidp.Claims{"exp": time.Now().Add(720 * time.Hour).Unix()})
		s.exchange(long, csr, "")
		for _, want := range []string{"already been used", "was accepted until"} {
			time.Sleep(23 * time.Hour)
			s.exchange(fakeidp.GitLab(s.audience), csr, "") // which prunes
			s.exchange(long, csr, want)
		}
	})
}

func TestDeploymentOutlivesItsCertificate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, csr := newSwarm(t, "", "project_id=4711"), fakeidp.NewCSR(t)
		job := &skepv1.Person{User: "u", Certificate: s.exchange(fakeidp.GitLab(s.audience), csr, "").GetDigest()}
		d := &skepv1.Deployment{Id: "d", Stack: "shop", Person: job}
		wantAccess := func(want string) {
			t.Helper()
			s.exchange(fakeidp.GitLab(s.audience), csr, "") // which prunes
			_, err := users.AccessOf(s.state.View(), job)
			wantError(t, err, want)
		}
		wantError(t, s.update(func(tx *store.Tx) error { return deployments.Put(tx, rand.Reader, d) }), "")
		time.Sleep(3 * time.Hour)
		wantAccess("")
		wantError(t, s.update(func(tx *store.Tx) error { return deployments.Succeed(tx, rand.Reader, d) }), "")
		wantAccess("sign in again")
	})
}

func TestGroupsThatEntraLeavesOut(t *testing.T) {
	s, csr := newSwarm(t, "skep", "groups=shop"), fakeidp.NewCSR(t)
	nonce, err := signin.Binding(s.audience, "u", csr)
	wantError(t, err, "")
	claims := fakeidp.Person(nonce).With(fakeidp.Claims{"_claim_names": map[string]any{"groups": "src1"}})
	delete(claims, "groups")
	wantError(t, s.update(func(tx *store.Tx) error {
		_, err := signin.StartBrowserSession(tx, rand.Reader, signin.ProviderOf(tx.Snapshot(), s.user), claims.Verified(t), nonce, "cookie")
		return err
	}), "It has left out the claim groups: Entra ID does so for a member of more than 200 groups")
	s.exchange(claims, csr, "the provider has left out the claim groups, which user u requires")
}
