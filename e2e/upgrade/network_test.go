package upgrade

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

// networkScenario gives encryption and IPv6 to the networks that the previous release has created, while its containers
// serve requests.
func networkScenario(_ *testing.T, s *servers) scenario {
	return scenario{
		name: "networks",
		repair: func(t *testing.T) {
			s.wantHealthy(t, harness.SkepBinary(t))
			for _, command := range []string{"encrypt", "enable-ipv6"} {
				out, err := s.Skep(t, "m1", "net", command)
				if err != nil || !strings.Contains(out, "ingress") {
					t.Error(command, harness.Unexpected(out, err))
				}
			}
		},
		upgraded: func(t *testing.T) { s.WantNetCheckClean(t, "m1") },
	}
}
