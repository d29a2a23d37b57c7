package users

import (
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/store"
)

// BrowserSession is a valid session of the web UI, from a link or from single sign-on.
type BrowserSession struct {
	User *skepv1.User
	// Digest identifies the session, as the digest of a certificate does.
	Digest string
	Ends   time.Time
	// Public is set if the session began at the web UI's public name.
	Public bool
}

// FindBrowserSession returns the session of a cookie, which is a LinkText, or nil if it has none. With single sign-on, the
// digest covers only the random part, so that one sign-in can be a session of several users.
func FindBrowserSession(s *store.Snapshot, cookie string, now time.Time) *BrowserSession {
	if u, link := FindLink(s, cookie, now); link != nil && link.GetDigest() == LinkDigest(cookie) {
		return &BrowserSession{User: u, Digest: link.GetDigest(), Ends: link.GetEnds().AsTime(), Public: link.GetPublic()}
	}
	name, random := SplitLinkText(cookie)
	u := Find(s, name)
	// Certificates are not secret, so the bytes of one must not pass for a cookie.
	if session := SessionOf(s, u, LinkDigest(random)); session.GetBrowser() && session.GetEnds().AsTime().After(now) {
		return &BrowserSession{User: u, Digest: session.GetDigest(), Ends: session.GetEnds().AsTime(), Public: true}
	}
	return nil
}
