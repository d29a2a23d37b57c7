package netmap

import (
	"fmt"
	"slices"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// Tasks on a node of the previous release cannot reply to a UDP client with a preserved IPv6 address.
func TestUDP6SourceWaitsForOlderNodes(t *testing.T) {
	node := func(id string, level feature.Level) *api.Node {
		return &api.Node{Id: id, Description: &api.NodeDescription{Engine: &api.EngineDescription{
			Plugins: []*api.PluginDescription{{Type: "Network", Name: model.SkepOverlay}},
			Labels:  map[string]string{feature.LevelLabel: fmt.Sprintf("%d", level)},
		}}}
	}
	ingress := &api.Network{Id: "in", Spec: &api.NetworkSpec{Ingress: true}, DriverState: &api.Driver{Name: "overlay"}}
	entry, old := node("entry", feature.LevelNewest), node("w", feature.LevelPrevious)
	entry.Attachments = []*api.NetworkAttachment{{Network: ingress, Addresses: []string{"10.0.0.2/24", "fd00::2/64"}}}
	m := New(store.Empty())
	m.putNode("entry", entry)
	m.putNode("w", old)
	if m.localRecord(entry).GetKeepsUdp6Source() {
		t.Error("addresses are preserved beside an older node")
	}
	notices := m.putNode("w", node("w", feature.LevelNewest))
	if !slices.Contains(notices, Notice{"entry", Key{Kind: Local}}) || !m.localRecord(entry).GetKeepsUdp6Source() {
		t.Errorf("addresses are not preserved after its upgrade: %v", notices)
	}
}
