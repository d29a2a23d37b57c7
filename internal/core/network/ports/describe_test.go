package ports

import (
	"slices"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/network/netspec"
)

func TestDescribeShowsRanges(t *testing.T) {
	var list []*api.PortConfig
	for i := range uint32(10000) {
		list = append(list, &api.PortConfig{Protocol: api.PortConfig_UDP, PublishedPort: 50000 + i, TargetPort: 10000 + i})
	}
	got := Describe(list, map[string]string{netspec.PublishAddressLabel: "59999/udp=127.0.0.1"})
	if want := []string{"*:50000-59998->10000-19998/udp", "127.0.0.1:59999->19999/udp"}; !slices.Equal(got, want) {
		t.Errorf("got %d entries, beginning with %q, want %q", len(got), got[0], want)
	}
}
