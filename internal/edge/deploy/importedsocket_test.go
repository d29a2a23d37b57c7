package deploy

import (
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/labels"
	"github.com/skep-dev/skep/internal/edge/compose"
)

func TestImportedSocketIsKept(t *testing.T) {
	const docker, skep = "/var/run/docker.sock", "/run/skep/skep.sock"
	spec := func(source, label string) swarm.ServiceSpec {
		s := swarm.ServiceSpec{Annotations: swarm.Annotations{Name: "shop_proxy"}}
		s.TaskTemplate.ContainerSpec = &swarm.ContainerSpec{Mounts: []mount.Mount{{Type: mount.TypeBind, Source: source, Target: docker}}}
		if label != "" {
			s.Labels = map[string]string{labels.ImportSocket: label}
		}
		return s
	}
	for name, c := range map[string]struct {
		deployed              swarm.ServiceSpec
		file, want, wantLabel string
		warnings              int
	}{
		"imported":                {spec(skep, skep), docker, skep, skep, 0},
		"not imported":            {spec(docker, ""), docker, docker, "", 0},
		"imported by 1.0.0":       {spec(skep, ""), docker, docker, "", 1},
		"a label without a mount": {spec(docker, "/etc"), docker, docker, "", 0},
		"another source":          {spec(skep, skep), "/run/proxy.sock", "/run/proxy.sock", "", 0},
	} {
		stack := &compose.Stack{
			Services: []compose.Service{{Key: "proxy", Spec: spec(c.file, "")}}, Binds: []compose.Bind{{Service: "proxy", Source: c.file}},
		}
		p := New(nil, nil, stack, Options{})
		p.keepImportedSockets([]swarm.Service{{Spec: c.deployed}})
		got := stack.Services[0].Spec
		if source := got.TaskTemplate.ContainerSpec.Mounts[0].Source; source != c.want || stack.Binds[0].Source != c.want ||
			got.Labels[labels.ImportSocket] != c.wantLabel || len(p.Warnings()) != c.warnings {
			t.Errorf("%s: source %s, labels %v, binds %v, warnings %v", name, source, got.Labels, stack.Binds, p.Warnings())
		}
	}
}
