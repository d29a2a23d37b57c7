package upgrade

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

// encryptionScenario encrypts the networks that the previous release has created, while its containers serve requests.
func encryptionScenario(_ *testing.T, s *servers) scenario {
	return scenario{
		name: "encryption",
		repair: func(t *testing.T) {
			s.wantHealthy(t, harness.SkepBinary(t))
			out, err := s.Skep(t, "m1", "net", "encrypt")
			if err != nil || !strings.Contains(out, "ingress") {
				t.Error(harness.Unexpected(out, err))
			}
		},
		upgraded: func(t *testing.T) { s.WantNetCheckClean(t, "m1") },
	}
}
