package admission_test

import (
	"crypto/rand"
	"strconv"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func TestIPv6Ports(t *testing.T) {
	const why = ":25/tcp cannot serve IPv6 clients, because the ingress network has no IPv6: run `skep net enable-ipv6`…"
	for name, c := range map[string]struct {
		before, value       string
		mode                api.PortConfig_PublishMode
		noIPv6Host, enabled bool
		upgraded            bool
		refused             string
	}{
		"an address":                      {value: "25=2001:db8::1", noIPv6Host: true, refused: "[2001:db8::1]"},
		"all addresses":                   {value: "25=::", refused: "[::]"},
		"host mode":                       {value: "25=::", mode: api.PortConfig_HOST, refused: "[::]"},
		"all addresses of IPv4 hosts":     {value: "25=::", noIPv6Host: true},
		"loopback":                        {value: "25=::1"},
		"the ingress network has IPv6":    {value: "25=2001:db8::1", enabled: true},
		"a stored port":                   {before: "25=2001:db8::1", value: "25=2001:db8::1,25=127.0.0.1"},
		"all addresses before an upgrade": {value: "25=::", upgraded: true},
		"a changed address":               {before: "25=2001:db8::1", value: "25=2001:db8::2", refused: "[2001:db8::2]"},
	} {
		t.Run(name, func(t *testing.T) {
			ingress, node := fixture.Overlay("in", "ingress"), fixture.SkepNode("2", api.NodeRole_WORKER, "", "23")
			ingress.Spec.Ingress, ingress.Spec.Ipv6Enabled = true, c.enabled
			node.Description.Engine.Labels[netspec.IPv6HostLabel] = strconv.FormatBool(!c.noIPv6Host)
			published := fixture.WithPorts(fixture.Port(c.mode, 25, 25))
			o, state := fixture.NewOps(t, nil, fixture.Cluster(), ingress, node, fixture.Service("id", "mail", published, boundTo(c.before)))
			if c.upgraded {
				raise := func(tx *store.Tx) error {
					return tx.RaiseLevel(rand.Reader, feature.LevelNewest, feature.NewestVersion)
				}
				if _, err := state.Update(t.Context(), raise); err != nil {
					t.Fatal(err)
				}
			}
			_, err := o.UpdateService(t.Context(), &api.UpdateServiceRequest{
				ServiceId: "id", ServiceVersion: fixture.Version(t, state, model.Services, "id"),
				Spec: fixture.Spec("mail", published, boundTo(c.value)),
			})
			if c.refused == "" {
				fixture.WantStatus(t, err, codes.OK, "")
			} else {
				fixture.WantStatus(t, err, codes.FailedPrecondition, "service mail: port "+c.refused+why)
			}
		})
	}
}
