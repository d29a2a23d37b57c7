package routes

import (
	"fmt"
	"net/url"
	"strings"

	"github.com/skep-dev/skep/internal/core/https/hostname"
)

const wildcard = hostname.WildcardPrefix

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
	host, err = hostname.Parse(u.Hostname())
	return host, strings.TrimSuffix(u.Path, "/"), err
}
