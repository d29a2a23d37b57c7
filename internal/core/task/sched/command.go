package sched

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model/workload"
)

// interactiveCommand rejects the nodes that would start a one-off command without its input or its terminal.
func interactiveCommand(t *api.Task) filter {
	c := t.GetSpec().GetContainer()
	isInteractive := c.GetOpenStdin() || c.GetTty()
	if !isInteractive || !workload.AwaitsClient(t) {
		return filter{}
	}
	why := plural("skep run -i and -t need Skep " + feature.NewestVersion + ", which is missing on %s")
	return filter{"Attach", why, func(n *node) bool { return feature.HoldsCommands(n.GetDescription()) }}
}
