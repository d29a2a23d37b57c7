package signin

import (
	"cmp"
	"io"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/store"
)

// How long certificates are valid.
const (
	jobLife    = time.Hour
	personLife = 8 * time.Hour
)

// Exchange issues a user's certificate for the key in a certificate request, and records it. The token must be one of the
// user's provider. A repeated exchange with the same key returns the same session, so that a client can retry after a lost
// response. Refusals are Denied errors.
func Exchange(tx *store.Tx, random io.Reader, u *skepv1.User, t Token, csrPEM []byte) (*skepv1.SignInSession, error) {
	s, now := tx.Snapshot(), tx.Now()
	p := ProviderOf(s, u)
	root, err := users.Authority(s)
	if root == nil || p == nil {
		return nil, cmp.Or(err, UnknownUser(u.GetName()))
	}
	audience := Audience(root.Certs[0])
	binding, err := Binding(audience, u.GetName(), csrPEM)
	if err != nil {
		return nil, err
	}
	if err := cmp.Or(t.checkTimes(now), t.checkRecipient(p, audience, binding), t.explain(checkClaims(u, p, t.Claims))); err != nil {
		return nil, err
	}
	session := &skepv1.SignInSession{
		Epoch: u.GetSessionEpoch(), Binding: binding, Identity: Identity(p, t.Claims), SubjectDigest: digest([]byte(t.Claims.text("sub"))),
		TokenDigest: digest(t.Payload), TokenEnds: timestamppb.New(t.ends()),
	}
	all := users.Sessions().List(s, "")
	if earlier, err := findRetried(all, session, now); earlier != nil || err != nil {
		return earlier, err
	}
	if err := checkRoom(Active(s, u, now), u.GetName(), p, session.GetSubjectDigest()); err != nil {
		return nil, err
	}
	life := jobLife
	if ForPeople(p) {
		life = personLife
	}
	certPEM, cert, err := root.IssueUser(random, now, csrPEM, u.GetName(), life)
	if err != nil {
		return nil, err
	}
	session.Certificate, session.Digest, session.Ends = certPEM, pki.Digest(cert), timestamppb.New(cert.NotAfter)
	if err := prune(tx, all, now); err != nil {
		return nil, err
	}
	return session, users.Sessions().Put(tx, random, users.SessionKey(session.GetEpoch(), session.GetDigest()), session)
}

func checkClaims(u *skepv1.User, p *skepv1.IdentityProvider, c Claims) error {
	if c.text("sub") == "" {
		return denyf("the token lacks the claim sub: use an OpenID Connect ID token")
	}
	if ForPeople(p) {
		return c.match(u)
	}
	return cmp.Or(c.checkJob(u), c.match(u))
}

// findRetried returns the valid session that next repeats, if any, or an error if its token was used in another way.
func findRetried(all []*skepv1.SignInSession, next *skepv1.SignInSession, now time.Time) (*skepv1.SignInSession, error) {
	for _, earlier := range all {
		if earlier.GetTokenDigest() != next.GetTokenDigest() {
			continue
		}
		isValid := earlier.GetEpoch() == next.GetEpoch() && earlier.GetEnds().AsTime().After(now)
		if isValid && earlier.GetBinding() == next.GetBinding() {
			return earlier, nil
		}
		return nil, denyf("the token has already been used: get a new one for each `skep login`")
	}
	return nil, nil
}

// UnknownUser returns the error for a user who does not exist or has no single sign-on. It does not reveal which.
func UnknownUser(name string) error {
	return denyf("this swarm has no user %.64q with single sign-on: ask an admin for a new login file", name)
}
