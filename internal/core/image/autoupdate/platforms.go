package autoupdate

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// Manifests are the digests of an image's manifests, by OS/ARCHITECTURE. Variants of an architecture share an entry.
type Manifests map[string][]string

// Same reports whether two images are the same on the platforms that run a service. While it has no task, those are the
// platforms of all nodes.
func Same(s *store.Snapshot, service *api.Service, a, b Manifests) bool {
	platforms := map[string]bool{}
	add := func(n *api.Node) {
		if p := n.GetDescription().GetPlatform(); p != nil {
			platforms[p.GetOs()+"/"+model.Architecture(p.GetArchitecture())] = true
		}
	}
	for t := range s.TasksByService(service.GetId()) {
		if t.GetDesiredState() <= api.TaskState_RUNNING && !model.Terminal(t.GetStatus().GetState()) {
			add(s.Node(t.GetNodeId()))
		}
	}
	if len(platforms) == 0 {
		for n := range s.Nodes() {
			add(n)
		}
	}
	for p := range platforms {
		if len(a[p]) == 0 || !slices.Equal(a[p], b[p]) {
			return false
		}
	}
	return len(platforms) > 0
}
