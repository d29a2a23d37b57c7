package teams

import (
	"context"
	"crypto/rand"
	"errors"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/signin"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
	"github.com/skep-dev/skep/internal/sim/fakeidp"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// addJobUsers adds the operators shop-ci and blog-ci, whose jobs sign in with one provider.
func (s *swarm) addJobUsers() {
	s.csr, s.calls = fakeidp.NewCSR(s.T), map[string]int{}
	s.write(func(tx *store.Tx) error {
		root, err := users.NeedAuthority(tx, rand.Reader, tx.Now())
		s.audience = signin.Audience(root.Certs[0])
		errs := []error{err, signin.PutProvider(tx, rand.Reader, &skepv1.IdentityProvider{Name: "ci", Issuer: "https://ci.example.com"})}
		for _, team := range []string{"shop", "blog"} {
			u := &skepv1.User{Name: team + "-ci", Role: "operator", Stacks: []string{team}}
			rule := &skepv1.SignInRule{Provider: "ci", Claims: []string{"repository_id=" + team}}
			errs = append(errs, signin.SetRule(tx.Snapshot(), rand.Reader, u, rule), users.Put(tx, rand.Reader, u))
		}
		return errors.Join(errs...)
	})
}

// signIn has a job of a team's repository sign in as a user.
func (s *swarm) signIn(team, user string) (*skepv1.Person, error) {
	token := fakeidp.GitHub(s.audience).With(fakeidp.Claims{"repository_id": team}).Verified(s.T)
	var session *skepv1.SignInSession
	_, err := s.state.Update(s.Context(), func(tx *store.Tx) (err error) {
		session, err = signin.Exchange(tx, rand.Reader, users.Find(tx.Snapshot(), user), token, s.csr)
		return err
	})
	return &skepv1.Person{Who: users.Who(user, session.GetIdentity()), User: user, Certificate: session.GetDigest()}, err
}

// as returns the context of a team's next command: in turns, that of its user with a key and that of a new job. It draws
// no random number, so that found sequences stay the same.
func (s *swarm) as(team string) context.Context {
	s.calls[team]++
	if s.calls[team]%2 == 0 {
		return fixture.As(s.Context(), team)
	}
	job, err := s.signIn(team, team+"-ci")
	s.must(err)
	return wire.WithPrincipal(s.Context(), job)
}

// checkJobsOfBlog checks that neither a token nor a certificate of blog makes a job a user of shop.
func (s *swarm) checkJobsOfBlog() {
	s.Helper()
	job, err := s.signIn("blog", "blog-ci")
	s.must(err)
	for _, user := range []string{"shop", "shop-ci"} {
		if _, err := s.signIn("blog", user); model.KindOf(err) != model.Denied {
			s.Fatalf("a job of blog signs in as %s: %v", user, err)
		}
		job.User = user
		if _, err := s.ops.ListServices(wire.WithPrincipal(s.Context(), job), new(api.ListServicesRequest)); err == nil {
			s.Fatalf("a certificate of blog is valid for %s", user)
		}
	}
}
