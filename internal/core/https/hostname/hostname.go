// Package hostname normalizes the host names of HTTPS routes. It keeps no state, and leaves the routes
// themselves to core/https/routes.
package hostname

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/net/idna"

	"github.com/skep-dev/skep/internal/core/model/routespec"
)

// The labels of a service that list host names. Package routes reads all of their syntax.
const (
	RoutesLabel    = routespec.RouteLabel
	RedirectsLabel = "skep.https.redirect"
)

// WildcardPrefix begins a host that stands for all names with one more label.
const WildcardPrefix = "*."

// Parse returns a host name in the form in which names are compared: in lower case, as punycode, and without a
// final dot. It may begin with "*.".
func Parse(text string) (string, error) {
	given, wild := strings.CutPrefix(strings.TrimSuffix(text, "."), WildcardPrefix)
	name, err := toASCII(given)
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
		return WildcardPrefix + name, nil
	}
	return name, nil
}

// maxLabel is the length of the longest label of a DNS name.
const maxLabel = 63

// toASCII normalizes a name. It leaves empty labels to plainHost.
func toASCII(name string) (string, error) {
	isOther := func(r rune) bool { return (r < 'a' || r > 'z') && (r < '0' || r > '9') && r != '-' && r != '.' }
	if isNormal := len(name) <= maxLabel && !strings.ContainsFunc(name, isOther) && !strings.Contains(name, "xn--"); isNormal {
		return name, nil
	}
	return idna.New(idna.MapForLookup(), idna.BidiRule(), idna.VerifyDNSLength(true), idna.CheckHyphens(false)).ToASCII(name)
}

func isAddress(host string) bool {
	if isName := !strings.Contains(host, ":") && strings.ContainsFunc(host, unicode.IsLetter); isName { // saves an error
		return false
	}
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

// InLabels returns the valid hosts that the labels of a service mention, whether or not the rest of the labels is valid.
func InLabels(labels map[string]string) (hosts []string) {
	for _, key := range []string{RoutesLabel, RedirectsLabel} {
		for entry := range strings.FieldsFuncSeq(labels[key], func(r rune) bool { return r == ',' || unicode.IsSpace(r) }) {
			name := strings.TrimPrefix(entry, "https://")
			if end := strings.IndexAny(name, "/="); end >= 0 {
				name = name[:end]
			}
			if host, err := Parse(name); err == nil {
				hosts = append(hosts, host)
			}
		}
	}
	return hosts
}
