package lifecycle

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/reason"
)

func TestOneAddress(t *testing.T) {
	task := &api.Task{
		Networks: []*api.NetworkAttachment{
			{Network: &api.Network{Spec: &api.NetworkSpec{Ingress: true}}, Addresses: []string{"10.0.0.3/24"}},
			{Network: new(api.Network), Addresses: []string{"10.0.1.3/24"}},
		},
		Endpoint: &api.Endpoint{Spec: &api.EndpointSpec{Ports: []*api.PortConfig{
			{TargetPort: 80}, {TargetPort: 81, PublishMode: api.PortConfig_HOST},
		}}},
	}
	name, port := reason.New(reason.OneAddress), reason.New(reason.OneAddress, reason.PortUnreachable)
	for addresses, want := range map[string]reason.Reason{
		"0.0.0.0:80":               {},
		"[::]:80 10.0.1.3:7000":    {},
		"10.0.0.3:80 10.0.1.3:80":  {},
		"10.0.0.3:80":              name,
		"10.0.0.3:81":              port,
		"10.0.1.3:80 127.0.0.1:80": port,
		"[::ffff:10.0.1.3]:80":     port,
	} {
		var sockets []Socket
		for a := range strings.FieldsSeq(addresses) {
			sockets = append(sockets, Socket{Protocol: tcp, Addr: netip.MustParseAddrPort(a)})
		}
		if got := Expected(task, nil).OneAddress(task, sockets); !slices.Equal(got.Codes, want.Codes) {
			t.Errorf("%s: %v, want %v", addresses, got.Codes, want.Codes)
		}
	}
}
