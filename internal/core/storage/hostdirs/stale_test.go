package hostdirs

import (
	"slices"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
)

func TestStaleMounts(t *testing.T) {
	node := func(name, stale string) *api.Node {
		return &api.Node{Description: &api.NodeDescription{Hostname: name, Engine: &api.EngineDescription{Labels: map[string]string{StaleLabel: stale}}}}
	}
	nodes := slices.Values([]*api.Node{node("new", ""), node("old", "/var/lib/docker/volumes"), nil})
	for source, want := range map[string]string{
		"/var/lib/docker/volumes/data/_data": "mounts /var/lib/docker/volumes, which is stale on node old:",
		"/var/lib/docker/containers":         "",
		"/var/lib/docker/volumes2":           "",
	} {
		container := &api.ContainerSpec{Mounts: []*api.Mount{{Type: api.Mount_BIND, Source: source}}}
		spec := &api.ServiceSpec{Task: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: container}}}
		if got := strings.Join(StaleMounts(spec, nodes), "\n"); !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("the warning for %s is %q, want %q", source, got, want)
		}
	}
}
