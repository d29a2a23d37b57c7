package portrange

import (
	"slices"
	"testing"

	"github.com/skep-dev/skep/api"
)

func TestOf(t *testing.T) {
	udp := func(published, target uint32) *api.PortConfig {
		return &api.PortConfig{Protocol: api.PortConfig_UDP, PublishedPort: published, TargetPort: target}
	}
	host := udp(11, 21)
	host.PublishMode = api.PortConfig_HOST
	for name, tt := range map[string]struct {
		ports []*api.PortConfig
		want  []string
	}{
		"in any order":   {[]*api.PortConfig{udp(12, 22), udp(53, 53), udp(10, 20), udp(11, 21)}, []string{"53:53/udp", "10-12:20-22/udp"}},
		"one target":     {[]*api.PortConfig{udp(10, 20), udp(11, 20)}, []string{"10:20/udp", "11:20/udp"}},
		"two modes":      {[]*api.PortConfig{udp(10, 20), host}, []string{"10:20/udp", "11:21/udp"}},
		"two protocols":  {[]*api.PortConfig{udp(10, 20), {PublishedPort: 11, TargetPort: 21}}, []string{"10:20/udp", "11:21/tcp"}},
		"to be assigned": {[]*api.PortConfig{udp(0, 20), udp(0, 21)}, []string{"0:20-21/udp"}},
		"duplicates":     {[]*api.PortConfig{udp(0, 20), udp(0, 20)}, []string{"0:20/udp", "0:20/udp"}},
		"kept apart":     {[]*api.PortConfig{udp(98, 1), udp(99, 2), udp(100, 3)}, []string{"98-99:1-2/udp", "100:3/udp"}},
	} {
		var got []string
		for _, r := range Of(tt.ports, func(_, b *api.PortConfig) bool { return b.GetPublishedPort() != 100 }) {
			got = append(got, r.Published()+":"+r.Targets())
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("%s: %q, want %q", name, got, tt.want)
		}
	}
}
