package health_test

import (
	"cmp"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/status/health"
)

func TestStoredInvalidLabel(t *testing.T) {
	w := newWorld(t, func(s *api.ServiceSpec) { s.Annotations.Labels = map[string]string{volumespec.FenceLabel: "yes"} })
	w.add(0, 1, "n1", running, running)
	w.put(0, &api.Network{Id: "n", Spec: &api.NetworkSpec{
		Annotations: &api.Annotations{Name: "front", Labels: map[string]string{netspec.SharedLabel: "1"}},
	}})
	w.want(1, health.Degraded, "invalid-label: service web: label skep.fence=yes must be true or false",
		"invalid-label: network front: label skep.shared=1")
}

func TestStoredReservedPort(t *testing.T) {
	w := newWorld(t, func(s *api.ServiceSpec) {
		s.Endpoint = &api.EndpointSpec{Ports: []*api.PortConfig{
			{PublishedPort: 8080, TargetPort: 80}, {PublishedPort: 2377, TargetPort: 80, PublishMode: api.PortConfig_HOST},
		}}
	})
	w.add(0, 1, "n1", running, running)
	w.want(1, health.Degraded, "reserved-port: service web: port 2377/tcp is reserved for cluster management")
}

func TestDistantManagers(t *testing.T) {
	for _, c := range []struct {
		trip          uint32
		set, commands string
	}{{70, "", ""}, {150, "", "skep net distance 180ms"}, {150, "150ms", ""}, {900, "150ms", "skep net distance 500ms"}, {900, "500ms", ""}} {
		w := newWorld(t, func(*api.ServiceSpec) {})
		w.add(0, 1, "n1", running, running)
		cluster := model.Clone(cmp.Or(w.state.Cluster(), &api.Cluster{Id: "c"}))
		cluster.Spec = &api.ClusterSpec{Annotations: &api.Annotations{Name: "default", Labels: map[string]string{}}}
		if c.set != "" {
			cluster.Spec.Annotations.Labels[nodespec.DistanceLabel] = c.set
		}
		w.put(0, cluster)
		in, commands := w.input(1), ""
		in.Observed.ManagerRoundTripMs = c.trip
		for _, p := range evaluate(w.T, in, at(1)).GetDetails() {
			commands += p.GetCommand()
		}
		if commands != c.commands {
			t.Errorf("%+v: status advises %q", c, commands)
		}
	}
}

func TestPortBoundToAbsentAddress(t *testing.T) {
	w := newWorld(t, func(s *api.ServiceSpec) {
		s.Annotations.Labels = map[string]string{netspec.PublishAddressLabel: "80=10.0.0.5,81=127.0.0.1"}
	})
	w.add(0, 1, "n1", running, running)
	has := func(addrs string) func(*api.Node) {
		return func(n *api.Node) {
			n.Description.Engine = &api.EngineDescription{Labels: map[string]string{feature.LevelLabel: "6", netspec.AddressesLabel: addrs}}
		}
	}
	w.node(0, "n1", has("10.0.0.5,172.17.0.1"))
	w.want(1, health.Healthy)
	w.node(2, "n1", has("10.0.0.9"))
	w.want(3, health.Degraded, "port-address-absent: port 80/tcp is bound to 10.0.0.5, which no node has")
}

func TestSubnetOverlap(t *testing.T) {
	network := &api.Network{
		Id: "n", Spec: &api.NetworkSpec{Annotations: &api.Annotations{Name: "back"}}, DriverState: &api.Driver{Name: "overlay"},
		Ipam: &api.IPAMOptions{Configs: []*api.IPAMConfig{{Subnet: "10.0.7.0/24"}}},
	}
	for _, c := range []struct {
		subnets         string
		attached, found bool
	}{{"10.0.7.0/24", true, true}, {"10.0.7.0/24", false, false}, {"10.0.0.0/8,10.0.8.0/24", true, false}} {
		w := newWorld(t, func(*api.ServiceSpec) {})
		w.put(0, network)
		id := w.add(0, 1, "n1", running, running)
		task := model.Clone(w.state.Task(id))
		if c.attached {
			task.Networks = []*api.NetworkAttachment{{Network: network}}
		}
		w.put(0, task)
		w.node(0, "n1", func(n *api.Node) {
			n.Description.Engine = &api.EngineDescription{Labels: map[string]string{netspec.SubnetsLabel: c.subnets}}
		})
		got := evaluate(w.T, w.input(1), at(1)).GetDetails()
		if (len(got) == 1 && got[0].GetCode() == "subnet-overlap") != c.found {
			t.Errorf("%+v: %v", c, got)
		}
	}
}
