package netmap

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
)

// putOlder records whether a node runs a release whose tasks cannot reply to IPv6 clients over UDP. All nodes are
// notified when the first such node appears, and when the last one is upgraded or removed.
func (m *Map) putOlder(id string, stored *api.Node) []Notice {
	some := len(m.older) > 0
	if d := stored.GetDescription(); model.IsSkep(d) && !feature.ServesIPv6(d) {
		m.older[id] = true
	} else {
		delete(m.older, id)
	}
	if some == (len(m.older) > 0) {
		return nil
	}
	return m.toAll()
}
