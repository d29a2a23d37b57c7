package timeline

import (
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
)

// incidents adds the crash and the repairs that a node reports for the first time.
func (d *deriver) incidents(old, n *api.Node) {
	name := model.NodeName(n)
	before, _ := nodespec.Crash(old.GetDescription())
	if crash, ok := nodespec.Crash(n.GetDescription()); ok && crash != before {
		cause := "its daemon crashed or was killed"
		if crash.Subject == nodespec.CrashOfHost {
			cause = "its host lost power or rebooted without a clean stop"
		}
		d.add(&skepv1.Event{Node: name}, "node-crashed", Warning, "Node %s restarted after %s", name, cause)
	}
	for _, r := range nodespec.Repairs(n.GetDescription()) {
		if !slices.Contains(nodespec.Repairs(old.GetDescription()), r) {
			d.add(&skepv1.Event{Node: name}, "node-repaired", Warning, "Node %s set aside what was damaged: %s", name, r.Subject)
		}
	}
}
