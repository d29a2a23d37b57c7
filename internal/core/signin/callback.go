package signin

import (
	"net/url"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
)

// CallbackPath returns the path of the redirect URI for a valid provider. Each has its own, so that one cannot forward a
// person to another and then receive that one's code (RFC 9700, section 4.4.2.2).
func CallbackPath(p *skepv1.IdentityProvider) string {
	issuer, err := url.Parse(p.GetIssuer())
	if err != nil {
		return "/callback"
	}
	return "/callback/" + url.PathEscape(strings.ToLower(issuer.Hostname()))
}
