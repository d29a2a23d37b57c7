package signin

import (
	"net/url"
	"strconv"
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

// LoopbackURI returns the redirect URI of `skep login` to register at a provider. Without a fixed port, it stands for all.
func LoopbackURI(p *skepv1.IdentityProvider) string {
	if port := p.GetCallbackPort(); port != 0 {
		return "http://127.0.0.1:" + strconv.Itoa(int(port)) + CallbackPath(p)
	}
	return "http://127.0.0.1" + CallbackPath(p)
}

// CheckLoopbackURI rejects the code of a `skep login` that began at another provider, to which it must not be sent.
func CheckLoopbackURI(p *skepv1.IdentityProvider, text string) error {
	if u, err := url.Parse(text); err != nil || u.Hostname() != "127.0.0.1" || u.EscapedPath() != CallbackPath(p) {
		return denyf("the code is not for the redirect URI of provider %s: ask an admin for a new login file", p.GetName())
	}
	return nil
}
