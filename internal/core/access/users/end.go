package users

import (
	"time"

	"github.com/skep-dev/skep/api/skepv1"
)

// soon is the maximum time before a certificate expires at which users are warned.
const soon = 14 * 24 * time.Hour

// last returns the user's certificate that expires last, or nil if there is none.
func last(u *skepv1.User) *skepv1.UserCertificate {
	var last *skepv1.UserCertificate
	for _, c := range u.GetCertificates() {
		if last == nil || c.GetEnds().AsTime().After(last.GetEnds().AsTime()) {
			last = c
		}
	}
	return last
}

// Ends returns when a user's last certificate expires. For a user without certificates, that is long ago.
func Ends(u *skepv1.User) time.Time { return last(u).GetEnds().AsTime() }

// HasValidFile reports whether a user has an unexpired certificate or a login file.
func HasValidFile(u *skepv1.User, now time.Time) bool {
	if u.GetSso() != nil {
		return len(u.GetCertificates()) > 0
	}
	return LinkOf(u) == nil && Ends(u).After(now)
}

// EndsSoon reports whether a user needs a new certificate: the last one expires within two weeks, or within a quarter
// of its lifetime if that is shorter.
func EndsSoon(u *skepv1.User, now time.Time) bool {
	return ExpiresSoon(last(u).GetMade().AsTime(), Ends(u), now)
}

// ExpiresSoon is EndsSoon for one certificate.
func ExpiresSoon(issued, ends, now time.Time) bool {
	return !ends.Add(-min(soon, ends.Sub(issued)/4)).After(now)
}
