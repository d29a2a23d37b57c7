package signin

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/store"
)

const (
	// maxChoices bounds the users that one sign-in writes a session for.
	maxChoices = 25
	// maxEnded bounds the sessions that one transaction rewrites, so that it fits in a Raft entry.
	maxEnded = 500
)

// StartBrowserSession records a session with a cookie's digest for each user whose rule a person's token satisfies, so
// that the person can choose one. The token must be one of provider p. Refusals are Denied errors.
func StartBrowserSession(
	tx *store.Tx, random io.Reader, p *skepv1.IdentityProvider, t Token, nonce, cookieDigest string,
) (*skepv1.FinishBrowserSignInResponse, error) {
	s, now := tx.Snapshot(), tx.Now()
	if nonce == "" || t.Claims.text("nonce") != nonce {
		return nil, denyf("the provider's token belongs to another sign-in: sign in again")
	}
	if err := cmp.Or(t.checkTimes(now), t.checkRecipient(p, "", nonce)); err != nil {
		return nil, err
	}
	session := &skepv1.SignInSession{
		Browser: true, Digest: cookieDigest, Ends: timestamppb.New(now.Add(personLife)), Identity: Identity(p, t.Claims),
		SubjectDigest: digest([]byte(t.Claims.text("sub"))), TokenDigest: digest(t.Payload), TokenEnds: timestamppb.New(t.ends()),
	}
	all := users.Sessions().List(s, "")
	if slices.ContainsFunc(all, func(earlier *skepv1.SignInSession) bool { return earlier.GetTokenDigest() == session.GetTokenDigest() }) {
		return nil, denyf("the provider's token has already been used: sign in again")
	}
	matching, err := matchingUsers(s, p, t)
	if err != nil {
		return nil, err
	}
	if err := prune(tx, all, now); err != nil {
		return nil, err
	}
	resp := &skepv1.FinishBrowserSignInResponse{Identity: session.GetIdentity(), Ends: session.GetEnds()}
	var full error
	for _, u := range matching {
		if err := checkRoom(Active(s, u, now), u.GetName(), p, session.GetSubjectDigest()); err != nil {
			full = err
			continue
		}
		own := proto.CloneOf(session)
		own.Epoch = u.GetSessionEpoch()
		if err := users.Sessions().Put(tx, random, users.SessionKey(own.GetEpoch(), cookieDigest), own); err != nil {
			return nil, err
		}
		resp.Users = append(resp.Users, u.GetName())
	}
	if len(resp.GetUsers()) == 0 {
		return nil, full
	}
	return resp, nil
}

// matchingUsers returns the users of a provider whose rules the claims satisfy, and who may use the web UI. It returns
// an error instead of none, which names no user: anyone may have an account at the provider.
func matchingUsers(s *store.Snapshot, p *skepv1.IdentityProvider, t Token) ([]*skepv1.User, error) {
	var matching []*skepv1.User
	isAuditor := false
	for _, name := range UsersOf(s, p.GetName()) {
		switch u := users.Find(s, name); {
		case checkClaims(u, p, t.Claims) != nil:
		case u.GetRole() == users.Auditor.String():
			isAuditor = true
		default:
			matching = append(matching, u)
		}
	}
	switch {
	case len(matching) > maxChoices:
		return nil, denyf("you match more than %d users: ask an admin to combine them in a team", maxChoices)
	case len(matching) > 0:
		return matching, nil
	case isAuditor:
		return nil, denyf("auditors cannot use the web UI, because it shows logs and configs: use `skep login` instead")
	}
	return nil, t.explain(denyf("no user of this swarm matches your account. "+
		"Send this message to an admin, who compares it with `skep user ls`. The provider has sent: %s", t.Claims.describe()))
}

// describe lists the claims that rules usually require, for the person they belong to.
func (c Claims) describe() string {
	var parts []string
	for _, name := range []string{"sub", "oid", "preferred_username", "email", "hd", "groups", "roles"} {
		if values := c.values(name); len(values) > 0 {
			parts = append(parts, fmt.Sprintf("%s=%.200q", name, strings.Join(values, ", ")))
		}
		if name == "email" && c.text(name) != "" && !c.hasVerifiedEmail() {
			parts[len(parts)-1] += " (not verified, so a rule must require another claim)"
		}
	}
	if c.isLeftOut("groups") {
		return strings.Join(parts, "; ") + ". It has left out the claim groups: " + overageAdvice
	}
	return strings.Join(parts, "; ")
}

// EndBrowserSession lets the sessions with a cookie's digest expire now, except that of one user. Their records stay until
// they are pruned, so that the deployments that they have started continue.
func EndBrowserSession(tx *store.Tx, random io.Reader, cookieDigest, exceptUser string) error {
	for _, u := range users.Users(tx.Snapshot()) {
		session := users.SessionOf(tx.Snapshot(), u, cookieDigest)
		if u.GetName() == exceptUser || !session.GetBrowser() || !session.GetEnds().AsTime().After(tx.Now()) {
			continue
		}
		if err := expire(tx, random, session); err != nil {
			return err
		}
	}
	return nil
}

// EndBrowserSessions ends all browser sessions, and returns their number. Beyond maxEnded, it revokes all sessions of
// the remaining users instead, including those of `skep login`, and returns the names of these users.
func EndBrowserSessions(tx *store.Tx, random io.Reader) (ended int, revoked []string, _ error) {
	room := maxEnded
	for _, u := range users.Users(tx.Snapshot()) {
		// A session that has just expired is still valid on a manager whose clock is behind.
		sessions := slices.DeleteFunc(Active(tx.Snapshot(), u, tx.Now().Add(-clockSkew)),
			func(s *skepv1.SignInSession) bool { return !s.GetBrowser() })
		ended += len(sessions)
		if len(sessions) > room {
			revoked = append(revoked, u.GetName())
			if err := cmp.Or(Revoke(u, random), users.Put(tx, random, u)); err != nil {
				return 0, nil, err
			}
			continue
		}
		room -= len(sessions)
		for _, session := range sessions {
			if err := expire(tx, random, session); err != nil {
				return 0, nil, err
			}
		}
	}
	return ended, revoked, nil
}

func expire(tx *store.Tx, random io.Reader, session *skepv1.SignInSession) error {
	session.Ends = timestamppb.New(tx.Now().Add(-clockSkew)) // also on a manager whose clock is behind
	return users.Sessions().Put(tx, random, users.SessionKey(session.GetEpoch(), session.GetDigest()), session)
}
