package admission_test

import (
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func boundTo(value string) func(*api.ServiceSpec) {
	return func(s *api.ServiceSpec) { s.Annotations.Labels = map[string]string{netspec.PublishAddressLabel: value} }
}

func TestBoundPorts(t *testing.T) {
	const prefix = "service web: port 5432/tcp cannot be bound to an address: "
	node := func(id, level string) *api.Node {
		n := fixture.Node(id, api.NodeRole_WORKER, api.NodeStatus_READY)
		n.Description.Hostname, n.Description.Engine = "n"+id, new(api.EngineDescription)
		if level != "" {
			n.Description.Engine.Labels = map[string]string{feature.LevelLabel: level}
			n.Description.Engine.Plugins = []*api.PluginDescription{{Type: "Network", Name: model.SkepOverlay}}
		}
		return n
	}
	for name, c := range map[string]struct {
		worker, value string
		mode          api.PortConfig_PublishMode
		code          codes.Code
		text          string
	}{
		"all nodes can": {"22", "5432=127.0.0.1", api.PortConfig_INGRESS, codes.OK, ""},
		"an outdated worker": {
			"21", "5432=127.0.0.1", api.PortConfig_INGRESS, codes.FailedPrecondition,
			prefix + "node n2 runs Skep of an unknown version, which is too old…",
		},
		"Docker Engine": {
			"", "5432=127.0.0.1", api.PortConfig_INGRESS, codes.FailedPrecondition, prefix + "node n2 runs Docker Engine…",
		},
		"host mode beside it": {"", "5432=127.0.0.1", api.PortConfig_HOST, codes.OK, ""},
		"the target port": {
			"22", "80=127.0.0.1", api.PortConfig_INGRESS, codes.InvalidArgument,
			"service web: label skep.publish.address names the port 80/tcp, …",
		},
		"a name": {
			"22", "5432=localhost", api.PortConfig_INGRESS, codes.InvalidArgument,
			`service web: label skep.publish.address: "5432=localhost": …`,
		},
	} {
		t.Run(name, func(t *testing.T) {
			ingress := fixture.Overlay("in", "ingress")
			ingress.Spec.Ingress = true
			o, _ := fixture.NewOps(t, nil, fixture.Cluster(), ingress, node("2", c.worker))
			_, err := o.CreateService(t.Context(),
				&api.CreateServiceRequest{Spec: fixture.Spec("web", fixture.WithPorts(fixture.Port(c.mode, 5432, 80)), boundTo(c.value))})
			fixture.WantStatus(t, err, c.code, c.text)
		})
	}
	t.Run("Docker Engine has joined later", func(t *testing.T) {
		ingress, published := fixture.Overlay("in", "ingress"), fixture.WithPorts(fixture.Port(api.PortConfig_INGRESS, 5432, 80))
		ingress.Spec.Ingress = true
		o, state := fixture.NewOps(t, nil, fixture.Cluster(), ingress, node("2", ""),
			fixture.Service("id", "web", published, boundTo("5432=127.0.0.1")))
		_, err := o.UpdateService(t.Context(), &api.UpdateServiceRequest{
			ServiceId: "id", ServiceVersion: fixture.Version(t, state, model.Services, "id"),
			Spec: fixture.Spec("web", published, boundTo("5432=10.0.0.5")),
		})
		fixture.WantStatus(t, err, codes.OK, "")
	})
}
