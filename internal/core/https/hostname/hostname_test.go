package hostname_test

import (
	"slices"
	"testing"

	"github.com/skep-dev/skep/internal/core/https/hostname"
	"github.com/skep-dev/skep/internal/core/https/routes"
)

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
