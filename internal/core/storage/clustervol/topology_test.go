package clustervol

import (
	"testing"

	"github.com/skep-dev/skep/api"
)

func TestTopologyKeysIgnoreCase(t *testing.T) {
	node := &api.NodeCSIInfo{AccessibleTopology: &api.Topology{Segments: map[string]string{"zone": "a"}}}
	for value, want := range map[string]bool{"a": true, "A": false} {
		if got := within(node, []*api.Topology{{Segments: map[string]string{"Zone": value}}}); got != want {
			t.Errorf("Zone=%s includes the node: %t", value, got)
		}
	}
}
