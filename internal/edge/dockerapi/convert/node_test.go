package convert

import (
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
)

// TestNodeThatLacks: `docker node ls` shows which nodes cannot have every task.
func TestNodeThatLacks(t *testing.T) {
	for _, c := range []struct{ version, lacks, want string }{
		{"1.2.3", "", "1.2.3"},
		{"1.2.3", "space", "1.2.3"}, // no task is refused for that
		{"1.2.3", nodespec.LacksMemory, "1.2.3+lacks.memory"},
		{"1.2.3+dirty", nodespec.LacksVXLAN, "1.2.3+dirty.lacks.vxlan"},
	} {
		engine := &api.EngineDescription{EngineVersion: c.version, Labels: map[string]string{}}
		message := ""
		if c.lacks != "" {
			message = "run `reboot`"
			engine.Labels[nodespec.LacksLabel+c.lacks] = message
		}
		n := &api.Node{Description: &api.NodeDescription{Engine: engine}, Status: &api.NodeStatus{State: api.NodeStatus_READY}}
		if got := ListedNode(n); got.Description.Engine.EngineVersion != c.want || got.Status.Message != message {
			t.Errorf("%+v: %s, %q", c, got.Description.Engine.EngineVersion, got.Status.Message)
		}
		if got := DockerNode(n).Description.Engine.EngineVersion; got != c.version {
			t.Errorf("inspected: %s", got)
		}
	}
}
