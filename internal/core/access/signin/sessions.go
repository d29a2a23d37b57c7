package signin

import (
	"io"
	"slices"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/store"
)

const (
	// maxSessions limits the valid certificates of a user. More are refused, since revoking one would break a running job.
	maxSessions = 200
	// maxSessionsOfPerson keeps one person from using up the certificates of a group.
	maxSessionsOfPerson = 20
	// maxPruned bounds the records that one sign-in removes. Later ones remove the rest.
	maxPruned = 50
)

// Revoke revokes the sessions of a user with single sign-on. Their records stay, so that their tokens remain used. The
// caller stores the user.
func Revoke(u *skepv1.User, random io.Reader) (err error) {
	if u.GetSso() != nil {
		u.SessionEpoch, err = model.NewID(random)
	}
	return err
}

// Active returns the sessions of a user that have neither expired nor been revoked.
func Active(s *store.Snapshot, u *skepv1.User, now time.Time) []*skepv1.SignInSession {
	if u.GetSso() == nil {
		return nil
	}
	return slices.DeleteFunc(users.Sessions().List(s.Whole(), u.GetSessionEpoch()), func(session *skepv1.SignInSession) bool {
		return !session.GetEnds().AsTime().After(now)
	})
}

// checkRoom rejects a session beyond the limits of its user and of its person.
func checkRoom(active []*skepv1.SignInSession, user string, p *skepv1.IdentityProvider, subjectDigest string) error {
	const advice = "wait until one expires, or have an admin revoke them all with `skep user renew %s --revoke`"
	if len(active) >= maxSessions {
		return denyf("user %s already has %d valid certificates: "+advice, user, len(active), user)
	}
	own := 0
	for _, session := range active {
		if session.GetSubjectDigest() == subjectDigest {
			own++
		}
	}
	if ForPeople(p) && own >= maxSessionsOfPerson {
		return denyf("you already have %d valid certificates of user %s: "+advice, own, user, user)
	}
	return nil
}

// prune removes the sessions whose certificates and tokens have expired, except those whose deployments still run.
func prune(tx *store.Tx, sessions []*skepv1.SignInSession, now time.Time) error {
	deploying := map[string]bool{}
	for _, d := range deployments.Records().List(tx.Snapshot(), "") {
		if d.GetEnded() == nil {
			deploying[d.GetPerson().GetCertificate()] = true
		}
	}
	cutoff, pruned := now.Add(-clockSkew), 0
	for _, session := range sessions {
		hasExpired := session.GetEnds().AsTime().Before(cutoff) && session.GetTokenEnds().AsTime().Before(cutoff)
		if !hasExpired || deploying[session.GetDigest()] {
			continue
		}
		r := users.Sessions().Resource(tx.Snapshot(), users.SessionKey(session.GetEpoch(), session.GetDigest()))
		if err := tx.Remove(model.Resources, r.GetId()); err != nil {
			return err
		}
		pruned++
		if pruned == maxPruned {
			break
		}
	}
	return nil
}
