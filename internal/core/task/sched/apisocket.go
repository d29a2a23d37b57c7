package sched

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/apigrant"
)

// apiSocket rejects the nodes that would start a task without the API socket that its service asks for.
func apiSocket(t *api.Task) filter {
	if apigrant.Of(t.GetServiceAnnotations()).Level == apigrant.None {
		return filter{}
	}
	why := plural("Docker Engine ignores the label " + apigrant.Label + " on %s")
	return filter{"Socket", why, func(n *node) bool {
		return n.GetDescription().GetEngine().GetLabels()[apigrant.NodeLabel] != ""
	}}
}
