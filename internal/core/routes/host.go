package routes

import (
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"strings"
	"unicode/utf8"

	"golang.org/x/net/idna"
)

// wildcard begins a host that stands for all names with one more label.
const wildcard = "*."

// ParseHost returns a host name in the form in which names are compared: in lower case, as punycode, and without a
// final dot. It may begin with "*.".
func ParseHost(text string) (string, error) {
	given, wild := strings.CutPrefix(strings.TrimSuffix(text, "."), wildcard)
	name, err := idna.New(idna.MapForLookup(), idna.BidiRule(), idna.VerifyDNSLength(true), idna.CheckHyphens(false)).ToASCII(given)
	switch {
	case text == "":
		return "", errors.New("the host name is missing")
	case isAddress(given) || isAddress(name):
		return "", fmt.Errorf("%s is an IP address: use a host name, such as shop.example.com or shop.localhost", text)
	case strings.Contains(given, "*"):
		return "", fmt.Errorf("host %.80q: a wildcard must be the whole first label, as in *.example.com", text)
	case err != nil || !utf8.ValidString(given) || !plainHost(name): // idna encodes invalid UTF-8 without an error
		return "", fmt.Errorf("%.80q is not a host name: use letters, digits, hyphens and dots, as in shop.example.com", text)
	case !strings.Contains(name, ".") && (wild || name != "localhost"):
		return "", fmt.Errorf("host %s needs a domain, as in %[1]s.example.com or %[1]s.localhost", text)
	case wild:
		return wildcard + name, nil
	}
	return name, nil
}

func isAddress(host string) bool {
	_, err := netip.ParseAddr(strings.Trim(host, "[]"))
	return err == nil
}

// plainHost reports whether no label of a name is empty, or begins or ends with a hyphen.
func plainHost(name string) bool {
	for label := range strings.SplitSeq(name, ".") {
		if label == "" || label[0] == '-' || label[len(label)-1] == '-' {
			return false
		}
	}
	return true
}

// Wildcard reports whether a host begins with "*.".
func Wildcard(host string) bool { return strings.HasPrefix(host, wildcard) }

// WildcardFor returns the wildcard that matches a host: *.example.com for shop.example.com.
func WildcardFor(host string) string {
	_, parent, _ := strings.Cut(host, ".")
	return wildcard + parent
}

// ParseURL returns the host and the path of a URL as routes are matched against them. The port is ignored.
func ParseURL(text string) (host, path string, err error) {
	u, err := url.Parse(text)
	if err != nil || u.Scheme != "https" && u.Scheme != "http" {
		return "", "", fmt.Errorf("%.80q is not a URL such as https://shop.example.com/api", text)
	}
	host, err = ParseHost(u.Hostname())
	return host, strings.TrimSuffix(u.Path, "/"), err
}
