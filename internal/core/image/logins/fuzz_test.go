package logins

import (
	"testing"

	"github.com/moby/moby/api/types/registry"
)

// FuzzDecode decodes the registry credentials of a service's spec, which may be arbitrary or empty.
func FuzzDecode(f *testing.F) {
	for _, seed := range []string{"", "eyJ1c2VybmFtZSI6ImEiLCJwYXNzd29yZCI6ImIifQ==", "bnVsbA==", "e30=", "not base64"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if auth := Decode(text); auth != nil && *auth == (registry.AuthConfig{}) {
			t.Errorf("%q gives empty credentials", text)
		}
	})
}
