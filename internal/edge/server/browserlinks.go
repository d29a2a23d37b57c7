package server

import (
	"context"
	"crypto/rand"
	"net/http"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/edge/uigate"
	"github.com/skep-dev/skep/internal/platform/audit"
)

// linkUser returns the user of a link's code.
func (a *browserAuth) linkUser(r *http.Request, code string) (u *skepv1.User, _ *uigate.Refusal) {
	if refusal := a.limit(r); refusal != nil {
		return nil, refusal
	}
	isKnown := awaitReplication(r.Context(), func() bool {
		var link *skepv1.UserCertificate
		if s := a.state(); s != nil {
			u, link = users.FindLink(s, code, a.users.cfg.Now())
		}
		return link.GetLink() == users.LinkDigest(code)
	})
	switch {
	case isKnown:
		return u, nil
	case a.state() == nil:
		return nil, notManager()
	}
	return nil, &uigate.Refusal{
		Status: http.StatusForbidden, Title: "This link does not work",
		Text: "It has expired, was revoked, or is incomplete. Ask an administrator for another one.",
	}
}

// OpenLink implements uigate.Backend. Only the first browser that presents a code gets a session.
func (a *browserAuth) OpenLink(r *http.Request, code, had string) (uigate.Session, *uigate.Refusal) {
	if current := a.session(had); current != nil && users.LinkOf(current.User).GetLink() == users.LinkDigest(code) {
		return uigate.Session{Cookie: had, Life: current.Ends.Sub(a.users.cfg.Now())}, nil
	}
	u, refusal := a.linkUser(r, code)
	if refusal != nil {
		return uigate.Session{}, refusal
	}
	link, cookie := users.LinkOf(u), users.LinkText(u.GetName(), rand.Text())
	session := uigate.Session{Cookie: cookie, Life: link.GetEnds().AsTime().Sub(a.users.cfg.Now())}
	isUsed := link.GetDigest() != "" // a leader of release 1.0 would revoke it
	if !isUsed {
		resp, err := callLeader(r.Context(), a.manager, skepv1.PeopleClient.OpenLink, &skepv1.OpenLinkRequest{
			Name: u.GetName(), Link: link.GetLink(), Session: users.LinkDigest(cookie), Keep: true, Public: a.isPublic,
		})
		if err != nil {
			return session, refusalOf("The link cannot be opened", err) // only the response may have been lost
		}
		isUsed = resp.GetUsed()
	}
	record := audit.Record{Who: users.Who(u.GetName(), ""), Role: u.GetRole(), What: "open link", Object: u.GetName(), Outcome: audit.Done}
	if isUsed {
		record.Outcome, record.Reason = audit.Refused, "another browser has opened the link"
		a.audit(r, record)
		return uigate.Session{}, &uigate.Refusal{
			Status: http.StatusForbidden, Title: "This link is in use", UsedLink: true,
			Text: "Another browser has opened this link, and stays signed in. Each device needs its own link: " +
				"ask an administrator for one. If you did not open it, revoke it.",
		}
	}
	a.audit(r, record)
	// The link is used now, so the browser gets its cookie even if this manager lags behind.
	awaitReplication(r.Context(), func() bool { return a.session(cookie) != nil })
	return session, nil
}

// RevokeLink implements uigate.Backend.
func (a *browserAuth) RevokeLink(r *http.Request, code string) *uigate.Refusal {
	u, refusal := a.linkUser(r, code)
	if refusal != nil {
		return refusal
	}
	if users.LinkOf(u).GetDigest() == "" {
		return &uigate.Refusal{
			Status: http.StatusConflict, Title: "The link is not in use", Text: "No browser has opened this link. Open it to sign in.",
		}
	}
	if err := a.revokeLink(r.Context(), u); err != nil {
		return refusalOf("The link is not revoked", err)
	}
	a.audit(r, audit.Record{Who: users.Who(u.GetName(), ""), Role: u.GetRole(), What: "revoke link", Object: u.GetName(), Outcome: audit.Done})
	return nil
}

// revokeLink revokes a user's link that has been opened, in the way that leaders of every release understand.
func (a *browserAuth) revokeLink(ctx context.Context, u *skepv1.User) error {
	link := users.LinkOf(u)
	_, err := callLeader(ctx, a.manager, skepv1.PeopleClient.OpenLink,
		&skepv1.OpenLinkRequest{Name: u.GetName(), Link: link.GetLink(), Session: link.GetDigest()})
	return err
}
