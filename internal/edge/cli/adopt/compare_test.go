package adopt

import (
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

func TestIgnoresPorts(t *testing.T) {
	ports := network.PortMap{network.MustParsePort("80/tcp"): {{HostPort: "8080"}}}
	c := container.InspectResponse{
		State: &container.State{Running: true}, HostConfig: &container.HostConfig{PortBindings: ports},
		NetworkSettings: new(container.NetworkSettings),
	}
	if !ignoresPorts(c) {
		t.Error("a port that is not in effect is not found")
	}
	c.HostConfig.NetworkMode = "none"
	if ignoresPorts(c) {
		t.Error("a container without a network is expected to publish ports")
	}
	c.HostConfig.NetworkMode = ""
	c.NetworkSettings.Ports = ports
	if ignoresPorts(c) {
		t.Error("a published port counts as ignored")
	}
}

func TestDifferences(t *testing.T) {
	image := ocispec.ImageConfig{Env: []string{"PATH=/bin"}, Entrypoint: []string{"entry"}, Cmd: []string{"serve"}, User: "app"}
	type task = swarm.ContainerSpec
	for name, c := range map[string]struct {
		edit func(*task, *container.InspectResponse)
		want string
	}{
		"the image's defaults": {func(*task, *container.InspectResponse) {}, ""},
		"variables": {func(s *task, c *container.InspectResponse) {
			s.Env, c.Config.Env = []string{"A=secret", "B=1", "D="}, []string{"PATH=/bin", "A=other", "B=1", "C=1"}
		}, "value of A, C, D"},
		"a variable without a value": {func(_ *task, c *container.InspectResponse) { c.Config.Env = append(c.Config.Env, "UNSET") }, ""},
		"an entrypoint clears the image's command": {func(s *task, c *container.InspectResponse) {
			s.Command, c.Config.Entrypoint, c.Config.Cmd = []string{"sh"}, []string{"sh"}, nil
		}, ""},
		"a container that Compose 1 has recreated": {func(_ *task, c *container.InspectResponse) {
			c.Config.Env = append(c.Config.Env, "affinity:container==0123")
		}, ""},
		"arguments": {func(s *task, _ *container.InspectResponse) { s.Args = []string{"work"} }, "command"},
		"user and directory": {
			func(s *task, _ *container.InspectResponse) { s.User, s.Dir = "0", "/srv" }, "user; working directory",
		},
		"a port": {func(_ *task, c *container.InspectResponse) {
			c.HostConfig.PortBindings = network.PortMap{network.MustParsePort("80/tcp"): {{HostPort: "8080"}}}
		}, "set of published ports"},
	} {
		spec := swarm.ServiceSpec{TaskTemplate: swarm.TaskSpec{ContainerSpec: new(task)}}
		running := container.InspectResponse{
			Config:     &container.Config{Env: image.Env, Entrypoint: image.Entrypoint, Cmd: image.Cmd, User: image.User},
			HostConfig: new(container.HostConfig),
		}
		c.edit(spec.TaskTemplate.ContainerSpec, &running)
		if got := strings.Join(differences(spec, running, image), "; "); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
