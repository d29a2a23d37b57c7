package users

import (
	"crypto/sha256"
	"encoding/hex"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/store"
)

// LinkOf returns the credential of a user who signs in with a link, or nil for a user with credential files.
func LinkOf(u *skepv1.User) *skepv1.UserCertificate {
	for _, c := range u.GetCertificates() {
		if c.GetLink() != "" {
			return c
		}
	}
	return nil
}

// LinkText returns a link's code or a browser session token: the user's name, a dot, and the random text.
func LinkText(user, random string) string { return user + "." + random }

// LinkDigest returns the SHA-256 digest of a LinkText token, which is the form that the swarm stores.
func LinkDigest(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:])
}

// SplitLinkText returns the parts of a LinkText.
func SplitLinkText(text string) (user, random string) {
	dot := strings.LastIndexByte(text, '.')
	return text[:max(dot, 0)], text[dot+1:]
}

// FindLink returns the user that a LinkText token names and that user's link, or nil if there is no unexpired link.
// It does not authenticate the token: the caller must compare it with the digests in the link.
func FindLink(s *store.Snapshot, text string, now time.Time) (*skepv1.User, *skepv1.UserCertificate) {
	name, _ := SplitLinkText(text)
	u := Find(s, name)
	if link := LinkOf(u); link != nil && link.GetEnds().AsTime().After(now) {
		return u, link
	}
	return nil, nil
}

// RevokeLinksAt removes the users whose links were opened at host, the name of the web UI, or may yet be, and returns
// their names. A link records its host only if that was chosen, so unopened links without one are included.
func RevokeLinksAt(tx *store.Tx, host string) (names []string, _ error) {
	for _, u := range Users(tx.Snapshot()) {
		link := LinkOf(u)
		if link == nil {
			continue
		}
		mayPointAtHost := link.GetHost() == "" || strings.EqualFold(link.GetHost(), host)
		if link.GetPublic() || link.GetDigest() == "" && mayPointAtHost {
			if err := Remove(tx, u.GetName()); err != nil {
				return nil, err
			}
			names = append(names, u.GetName())
		}
	}
	return names, nil
}
