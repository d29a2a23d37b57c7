package specdiff_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/specdiff"
)

func TestSpecChanges(t *testing.T) {
	before := &api.ServiceSpec{
		Annotations: &api.Annotations{
			Name: "web", Labels: map[string]string{"tier": "front", "com.docker.stack.image": "web:1", "skep.pre-stop": "logout --key old"},
		},
		Mode:     &api.ServiceSpec_Replicated{Replicated: &api.ReplicatedService{Replicas: 2}},
		Update:   &api.UpdateConfig{Delay: durationpb.New(time.Second)},
		Endpoint: &api.EndpointSpec{Ports: []*api.PortConfig{{TargetPort: 80, PublishedPort: 8080}}},
		Task: &api.TaskSpec{
			Networks: []*api.NetworkAttachmentConfig{{Target: "n1", Aliases: []string{"web"}}},
			Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{
				Image: "web:1", Args: []string{"serve", "-v"}, Env: []string{"TZ=UTC", "PASSWORD=old", "GONE="},
				Mounts:      []*api.Mount{{Type: api.Mount_VOLUME, Source: "data", Target: "/data"}},
				Secrets:     []*api.SecretReference{{SecretId: "s1", SecretName: "key"}},
				PullOptions: &api.ContainerSpec_PullOptions{RegistryAuth: "one"},
				Privileges:  &api.Privileges{},
			}},
		},
	}
	after := model.Clone(before)
	after.GetAnnotations().Labels = map[string]string{"tier": "back", "com.docker.stack.image": "web:2", "skep.pre-stop": "logout --key new"}
	after.GetReplicated().Replicas = 3
	after.Update.Delay = nil
	after.Task.Resources = &api.ResourceRequirements{
		Reservations: &api.Resources{MemoryBytes: 1 << 30}, Limits: &api.Resources{NanoCpus: 15e8},
	}
	after.Endpoint.Ports = append(after.Endpoint.Ports,
		&api.PortConfig{TargetPort: 53, Protocol: api.PortConfig_UDP, PublishMode: api.PortConfig_HOST})
	after.Task.Networks = append(after.Task.Networks, &api.NetworkAttachmentConfig{Target: "n2"})
	c := after.GetTask().GetContainer()
	c.Image, c.Args, c.Env = "web:2", []string{"serve"}, []string{"TZ=UTC", "PASSWORD=new", "NEW=1"}
	c.Mounts[0].Readonly = true
	c.Secrets[0].SecretId = "s2"
	c.PullOptions, c.Privileges = nil, nil
	var got []string
	for _, d := range specdiff.SpecChanges(before, after, func(id string) string { return "net-" + id }) {
		got = append(got, fmt.Sprintf("%s: %s -> %s", d.What, d.From, d.To))
	}
	want := []string{
		"command: serve -v -> serve",
		"cpus limit:  -> 1.5",
		"environment GONE: set -> ",
		"environment NEW:  -> set",
		"environment PASSWORD: set -> set",
		"image: web:1 -> web:2",
		"networks: net-n1 (aliases web) -> net-n1 (aliases web), net-n2",
		"ports: 8080:80/tcp -> 0:53/udp host, 8080:80/tcp",
		"replicas: 2 -> 3",
		"reserved memory:  -> 1GiB",
		"update delay: 1s -> ",
		"volumes: data:/data (type volume) -> data:/data (readonly true, type volume)",
		"label skep.pre-stop: set -> set",
		"label tier: front -> back",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	if d := specdiff.SpecChanges(before, model.Clone(before), strings.ToUpper); len(d) != 0 {
		t.Errorf("a spec differs from itself: %v", d)
	}
}
