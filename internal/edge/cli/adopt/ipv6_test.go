package adopt

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/network"
)

func TestPlanNamesPortsThatLoseIPv6(t *testing.T) {
	const want = "yours service proxy: port 80/tcp would stop serving IPv6 clients: run `skep net enable-ipv6` first"
	for _, c := range []struct{ hostHasIPv6, enabled, named bool }{{true, false, true}, {true, true, false}, {false, false, false}} {
		h := newHost(t, "testdata/docker-29-compose-5.json")
		h.hasIPv6 = c.hostHasIPv6
		h.skep.Networks["ingress"] = network.Inspect{Network: network.Network{Name: "ingress", ID: "in", Ingress: true, EnableIPv6: c.enabled}}
		plan := strings.Join(h.lines(h.adoption().Steps), "\n")
		if strings.Contains(plan, want) != c.named || strings.Contains(plan, "8081/tcp") { // which is bound to 127.0.0.1
			t.Errorf("%+v:\n%s", c, plan)
		}
	}
}
