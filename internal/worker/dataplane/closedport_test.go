package dataplane

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/sim/slow"
)

// TestClosedPortForUsers runs the step that the report of a closed port advises.
func TestClosedPortForUsers(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	needs(t, "iptables", "ufw", "nft")
	for advice, scripts := range map[string][2]string{
		"run `ufw allow 2376/tcp`": {asUFW, asUFW + "ufw allow 2376/tcp"},
		"run `firewall-cmd --permanent --zone=internal --add-port=2376/tcp && firewall-cmd --reload`": {
			"nft -f - <<E\n" + strings.Replace(zoned, "FLAGS", "", 1) + "\nE",
			"nft add rule inet firewalld filter_IN_internal_allow tcp dport 2376 accept",
		},
	} {
		n := newLab(t, 1).nodes[0]
		if said := n.ClosedPort(2376); said != "" {
			t.Errorf("without a firewall: %s", said)
		}
		shell(t, n.path, scripts[0])
		if _, err := n.Allow(t.Context(), true); err != nil {
			t.Fatal(err)
		}
		if said := n.ClosedPort(2376); !strings.Contains(said, advice) {
			t.Errorf("got %q, want %s", said, advice)
		}
		shell(t, n.path, scripts[1])
		if said := n.ClosedPort(2376); said != "" {
			t.Errorf("after the advice: %s", said)
		}
	}
}
