package startfirst_test

import (
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/task/startfirst"
)

func TestByDefault(t *testing.T) {
	label := func(key, value string) func(*api.ServiceSpec) {
		return func(s *api.ServiceSpec) { s.Annotations.Labels[key] = value }
	}
	mount := func(m *api.Mount) func(*api.ServiceSpec) {
		return func(s *api.ServiceSpec) { s.GetTask().GetContainer().Mounts = []*api.Mount{m} }
	}
	port := func(mode api.PortConfig_PublishMode) func(*api.ServiceSpec) {
		return func(s *api.ServiceSpec) {
			s.Endpoint = &api.EndpointSpec{Ports: []*api.PortConfig{{PublishMode: mode}}}
		}
	}
	for name, tt := range map[string]struct {
		edit func(*api.ServiceSpec)
		want bool
	}{
		"a route":             {func(*api.ServiceSpec) {}, true},
		"a read-only volume":  {mount(&api.Mount{Type: api.Mount_VOLUME, Source: "data", Readonly: true}), true},
		"a tmpfs":             {mount(&api.Mount{Type: api.Mount_TMPFS}), true},
		"an ingress port":     {port(api.PortConfig_INGRESS), true},
		"no route":            {label("skep.https", ""), false},
		"no defaults":         {label(workload.DefaultsLabel, ""), false},
		"stop-first":          {label(workload.DefaultsLabel, "1.2"+workload.StopFirstSuffix), false},
		"a volume":            {mount(&api.Mount{Type: api.Mount_VOLUME, Source: "data"}), false},
		"an anonymous volume": {mount(&api.Mount{Type: api.Mount_VOLUME}), false},
		"a directory":         {mount(&api.Mount{Type: api.Mount_BIND, Source: "/srv"}), false},
		"a host port":         {port(api.PortConfig_HOST), false},
		"a fence":             {label("skep.fence", "true"), false},
		"a device":            {label("skep.device", "/dev/ttyUSB0"), false},
		"a GPU":               {label("skep.gpus", "all"), false},
		"privileged":          {label("skep.privileged", "true"), false},
		"a job": {func(s *api.ServiceSpec) {
			s.Mode = &api.ServiceSpec_ReplicatedJob{ReplicatedJob: new(api.ReplicatedJob)}
		}, false},
	} {
		spec := &api.ServiceSpec{
			Annotations: &api.Annotations{Labels: map[string]string{"skep.https": "shop.test", workload.DefaultsLabel: "1.2"}},
			Task:        &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: new(api.ContainerSpec)}},
		}
		if tt.edit(spec); startfirst.ByDefault(spec) != tt.want {
			t.Errorf("%s: ByDefault is %t", name, !tt.want)
		}
	}
}

func TestAllows(t *testing.T) {
	for network, want := range map[string]bool{"host": false, "shop_default": true} {
		attached := &api.Network{Spec: &api.NetworkSpec{Annotations: &api.Annotations{Name: network}}}
		if got := startfirst.Allows(&api.Task{Networks: []*api.NetworkAttachment{{Network: attached}}}, nil); got != want {
			t.Errorf("Allows is %t on the network %s", got, network)
		}
	}
}
