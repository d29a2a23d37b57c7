package hostname_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/core/https/hostname"
	"github.com/skep-dev/skep/internal/core/https/routes"
)

// The shortcut for normal names must agree with the library, which capital letters lead to.
func FuzzParseIgnoresCase(f *testing.F) {
	for _, name := range []string{"a-1.test", "a..test", "-a.test", "ab--c.test", "xn--a.test", "1.2.3.4", "a", "a.test.", "*.a.test"} {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, name string) {
		if strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789-.*") != "" {
			t.Skip()
		}
		got, _ := hostname.Parse(name)
		if want, _ := hostname.Parse(strings.ToUpper(name)); got != want {
			t.Errorf("%q is %q, and in capitals %q", name, got, want)
		}
	})
}

// The store finds the services that compete for a host by InLabels, so it must not miss any that the router would serve.
func FuzzParseAndInLabels(f *testing.F) {
	f.Add("https://Shop.Example.com./api=80, bücher.example\t*.a.test=8080", "WWW.example.com")
	f.Add("a.test/x=y/z", "")
	f.Fuzz(func(t *testing.T, routed, redirected string) {
		labels := map[string]string{hostname.RoutesLabel: routed}
		if redirected != "" {
			labels[hostname.RedirectsLabel] = redirected
		}
		spec, _ := routes.Parse(labels)
		for _, host := range spec.Hosts() {
			if found := hostname.InLabels(labels); !slices.Contains(found, host) {
				t.Errorf("%s is not among %q", host, found)
			}
		}
	})
}
