package signin

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
)

// maxPartBytes bounds each claim in an identity, which must fit into an audit record.
const maxPartBytes = 72

// Identity names the person or job that a provider's token belongs to. A name that a person can choose is followed by the
// provider's ID of that person.
func Identity(p *skepv1.IdentityProvider, c Claims) string {
	subject := escape(c.text("sub"))
	if !ForPeople(p) {
		if system, found := systemOf(c); found {
			return fmt.Sprintf("%s run %s by %s", escape(c.text(system.project)), escape(c.text(system.run)), escape(c.text(system.actor)))
		}
		return subject
	}
	if c.hasVerifiedEmail() {
		return escape(c.text("email"))
	}
	if name := cmp.Or(c.text("preferred_username"), c.text("email")); name != "" {
		return escape(name) + " id " + subject
	}
	return "id " + subject
}

// escape percent-encodes all bytes with which a claim could imitate another caller, control a terminal or form markup.
func escape(text string) string {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789@.-_+/:|[]"
	var out strings.Builder
	for _, b := range []byte(text) {
		switch {
		case out.Len() >= maxPartBytes:
			return out.String() + "~"
		case strings.IndexByte(plain, b) >= 0:
			out.WriteByte(b)
		default:
			fmt.Fprintf(&out, "%%%02X", b)
		}
	}
	return out.String()
}
