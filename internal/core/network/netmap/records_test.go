package netmap

import (
	"fmt"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/network/netspec"
)

// TestBoundPortsAreNeverOpen: a bound port is not among those that older nodes and Docker Engines receive.
func TestBoundPortsAreNeverOpen(t *testing.T) {
	both := &api.EndpointSpec{Ports: []*api.PortConfig{{PublishedPort: 80}, {PublishedPort: 5432}}}
	for name, c := range map[string]struct {
		label string
		spec  *api.EndpointSpec
		want  string
	}{
		"no label":                        {"", both, "80[] 5432[] |"},
		"one of two":                      {"5432=::1,5432=127.0.0.1", both, "80[] |5432[127.0.0.1 ::1] "},
		"a bad value":                     {"5432=localhost", both, "|"},
		"removed, and not yet given back": {"", &api.EndpointSpec{Ports: both.GetPorts()[:1]}, "80[] |"},
	} {
		r, _ := serviceRecord(&api.Service{
			Spec: &api.ServiceSpec{
				Annotations: &api.Annotations{Labels: map[string]string{netspec.PublishAddressLabel: c.label}}, Endpoint: c.spec,
			},
			Endpoint: &api.Endpoint{Spec: both, Ports: both.GetPorts()},
		}, teams.Owners{})
		got := ""
		for _, p := range r.GetPorts() {
			got += fmt.Sprintf("%d%v ", p.GetPublished(), p.GetAddresses())
		}
		got += "|"
		for _, p := range r.GetBoundPorts() {
			got += fmt.Sprintf("%d%v ", p.GetPublished(), p.GetAddresses())
		}
		if got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}
