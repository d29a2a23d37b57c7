package ops_test

import (
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/ports"
)

func TestReservedPortsAreRefused(t *testing.T) {
	cluster := aCluster()
	cluster.VXLANUDPPort = 4790
	manager, worker := aNode("1", api.NodeRole_MANAGER, api.NodeStatus_READY), aNode("2", api.NodeRole_WORKER, api.NodeStatus_READY)
	manager.Description.Engine = &api.EngineDescription{Labels: map[string]string{ports.ManagerLabel: "3377,4377"}}
	worker.Description.Engine = &api.EngineDescription{Labels: map[string]string{ports.ManagerLabel: "443"}}
	ingress, secure := overlay("in", "ingress"), overlay("secure", "secure")
	ingress.Spec.Ingress = true
	secure.DriverState.Options = map[string]string{model.EncryptedOption: "", model.EncryptionPortOption: "21820"}
	for p, reserved := range map[ports.Port]bool{
		ports.TCP(2377): true, ports.TCP(2376): true, ports.TCP(4377): true, ports.TCP(7946): true,
		ports.UDP(7946): true, ports.UDP(4790): true, ports.UDP(21819): true, ports.UDP(21820): true,
		ports.UDP(2377): false, ports.UDP(4789): false, ports.TCP(443): false, ports.TCP(0): false,
	} {
		for _, mode := range []api.PortConfig_PublishMode{api.PortConfig_INGRESS, api.PortConfig_HOST} {
			o, _ := newOps(t, nil, model.Clone(cluster), model.Clone(manager), model.Clone(worker), model.Clone(ingress), model.Clone(secure))
			config := port(mode, p.Number, 80)
			config.Protocol = p.Protocol
			_, err := o.CreateService(t.Context(), &api.CreateServiceRequest{Spec: spec("web", publish(config))})
			if reserved {
				wantStatus(t, err, codes.InvalidArgument, "service web: port "+p.String()+" is reserved for …")
			} else {
				wantStatus(t, err, codes.OK, "")
			}
		}
	}
}

func TestStoredReservedPortBlocksNoChange(t *testing.T) {
	taken := port(api.PortConfig_HOST, 2377, 80)
	o, state := newOps(t, nil, service("id", "web", publish(taken)))
	if got := ports.Reserved(state.View()).Conflicts(state.View().Service("id")); len(got) != 1 || got[0].Port != ports.TCP(2377) {
		t.Errorf("conflicts of the stored service: %v", got)
	}
	update := func(edits ...func(*api.ServiceSpec)) error {
		_, err := o.UpdateService(t.Context(), &api.UpdateServiceRequest{
			ServiceId: "id", ServiceVersion: version(t, state, model.Services, "id"), Spec: spec("web", edits...),
		})
		return err
	}
	wantStatus(t, update(publish(taken), func(s *api.ServiceSpec) { s.GetReplicated().Replicas = 0 }), codes.OK, "")
	wantStatus(t, update(publish(taken, port(api.PortConfig_HOST, 2376, 80))), codes.InvalidArgument, "service web: port 2376/tcp is reserved …")
	wantStatus(t, update(), codes.OK, "")
	wantStatus(t, update(publish(taken)), codes.InvalidArgument, "service web: port 2377/tcp is reserved …")
}
