package admission_test

import (
	"context"
	"crypto/rand"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/network/ports"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func TestReservedPortsAreRefused(t *testing.T) {
	cluster := fixture.Cluster()
	cluster.VXLANUDPPort = 4790
	manager, worker := fixture.Node("1", api.NodeRole_MANAGER, api.NodeStatus_READY),
		fixture.Node("2", api.NodeRole_WORKER, api.NodeStatus_READY)
	manager.Description.Engine = &api.EngineDescription{Labels: map[string]string{ports.ManagerLabel: "3377,4377"}}
	worker.Description.Engine = &api.EngineDescription{Labels: map[string]string{ports.ManagerLabel: "443"}}
	ingress, secure := fixture.Overlay("in", "ingress"), fixture.Overlay("secure", "secure")
	ingress.Spec.Ingress = true
	secure.DriverState.Options = map[string]string{netspec.EncryptedOption: "", netspec.EncryptionPortOption: "21820"}
	for p, reserved := range map[ports.Port]bool{
		ports.TCP(2377): true, ports.TCP(2376): true, ports.TCP(4377): true, ports.TCP(7946): true,
		ports.UDP(7946): true, ports.UDP(4790): true, ports.UDP(21819): true, ports.UDP(21820): true,
		ports.UDP(2377): false, ports.UDP(4789): false, ports.TCP(443): false, ports.TCP(0): false,
	} {
		for _, mode := range []api.PortConfig_PublishMode{api.PortConfig_INGRESS, api.PortConfig_HOST} {
			o, _ := fixture.NewOps(t, nil, model.Clone(cluster), model.Clone(manager), model.Clone(worker),
				model.Clone(ingress), model.Clone(secure))
			config := fixture.Port(mode, p.Number, 80)
			config.Protocol = p.Protocol
			_, err := o.CreateService(t.Context(), &api.CreateServiceRequest{Spec: fixture.Spec("web", fixture.WithPorts(config))})
			if reserved {
				fixture.WantStatus(t, err, codes.InvalidArgument, "service web: port "+p.String()+" is reserved for …")
			} else {
				fixture.WantStatus(t, err, codes.OK, "")
			}
		}
	}
}

func TestStoredReservedPortBlocksNoChange(t *testing.T) {
	taken := fixture.Port(api.PortConfig_HOST, 2377, 80)
	o, state := fixture.NewOps(t, nil, fixture.Service("id", "web", fixture.WithPorts(taken)))
	if got := ports.Reserved(state.View()).Conflicts(state.View().Service("id")); len(got) != 1 || got[0].Port != ports.TCP(2377) {
		t.Errorf("conflicts of the stored service: %v", got)
	}
	update := func(edits ...func(*api.ServiceSpec)) error {
		_, err := o.UpdateService(t.Context(), &api.UpdateServiceRequest{
			ServiceId: "id", ServiceVersion: fixture.Version(t, state, model.Services, "id"), Spec: fixture.Spec("web", edits...),
		})
		return err
	}
	fixture.WantStatus(t, update(fixture.WithPorts(taken), func(s *api.ServiceSpec) { s.GetReplicated().Replicas = 0 }), codes.OK, "")
	fixture.WantStatus(t, update(fixture.WithPorts(taken, fixture.Port(api.PortConfig_HOST, 2376, 80))), codes.InvalidArgument,
		"service web: port 2376/tcp is reserved …")
	fixture.WantStatus(t, update(), codes.OK, "")
	fixture.WantStatus(t, update(fixture.WithPorts(taken)), codes.InvalidArgument, "service web: port 2377/tcp is reserved …")
}

func TestOnlyAdminsPublishPortsOfWebUI(t *testing.T) {
	operator, o, state := fixture.Teams(t)
	publish := func(ctx context.Context, port, replicas uint32) error {
		_, err := o.UpdateService(ctx, &api.UpdateServiceRequest{
			ServiceId: "s1", ServiceVersion: fixture.Version(t, state, model.Services, "s1"),
			Spec: fixture.Spec("shop_web", fixture.WithPorts(fixture.Port(api.PortConfig_HOST, port, 80)),
				func(s *api.ServiceSpec) { s.GetReplicated().Replicas = uint64(replicas) }),
		})
		return err
	}
	fixture.WantStatus(t, publish(operator, 80, 1), codes.OK, "")
	fixture.WantStatus(t, publish(operator, 9081, 1), codes.OK, "")
	if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
		return routes.Settings().Put(tx, rand.Reader, &skepv1.HTTPSSettings{
			Enabled: true, HttpPort: 8080, HttpsPort: 8443, PublicPort: 4443, Ui: &skepv1.UISettings{Host: "admin.test"},
		})
	}); err != nil {
		t.Fatal(err)
	}
	for _, port := range []uint32{80, 443, 4443} {
		fixture.WantStatus(t, publish(operator, port, 1), codes.PermissionDenied, "service shop_web: only an admin may publish port …")
		fixture.WantStatus(t, publish(t.Context(), port, 1), codes.OK, "")
		fixture.WantStatus(t, publish(operator, port, 2), codes.OK, "")
	}
	fixture.WantStatus(t, publish(operator, 9082, 1), codes.OK, "")
}
