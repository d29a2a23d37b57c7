package alloc

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/network/netspec"
)

func TestWithIPv6(t *testing.T) {
	w := newWorld(t.Fatalf, "10.0.0.0/8", 24)
	ingress, _ := w.network(&api.NetworkSpec{Ingress: true, Annotations: &api.Annotations{Name: "ingress"}})
	w.network(&api.NetworkSpec{Ipv6Enabled: true, Ipam: ipam(&api.IPAMConfig{Subnet: "fd00:1::/64"})})
	for subnet, want := range map[string]string{
		"":                    "::/64",
		"fd00:2::/112":        "fd00:2::/112",
		"fd00:2::/113":        "is too small",
		"fd00:2::1/64":        "it should be fd00:2::/64",
		"fd00::/16":           "overlaps fd00:1::/64",
		"10.9.0.0/24":         "is not an IPv6 unicast subnet",
		"::ffff:10.9.0.0/112": "is not an IPv6 unicast subnet",
		"fe80::/64":           "is not an IPv6 unicast subnet",
		"fd00:2::":            "is not an IPv6 unicast subnet",
	} {
		n, err := WithIPv6(ingress, subnet, values(w.networks))
		if got := fmt.Sprint(netspec.IPv6Subnet(n), " ", err); !strings.Contains(got, want) {
			t.Errorf("%q: got %s, want %s", subnet, got, want)
		}
	}
}
