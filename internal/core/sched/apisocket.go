package sched

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/apigrant"
	"github.com/skep-dev/skep/internal/core/model"
)

// apiSocket rejects the nodes that would start a task without the API socket that its service asks for.
func apiSocket(t *api.Task) filter {
	if apigrant.Of(t.GetServiceAnnotations()).Level == apigrant.None {
		return filter{}
	}
	why := plural("Docker Engine or an older version of Skep ignores the label " + apigrant.Label + " on %s")
	return filter{"Socket", why, func(n *node) bool {
		return n.GetDescription().GetEngine().GetLabels()[apigrant.NodeLabel] != ""
	}}
}

// gitImage rejects the nodes that cannot run a job of `skep git`.
func gitImage(t *api.Task) filter {
	if t.GetSpec().GetContainer().GetImage() != model.GitImage {
		return filter{}
	}
	return filter{"Git", plural("the program skep-git of Skep 0.28.0 or later is not installed on %s"), func(n *node) bool {
		return n.GetDescription().GetEngine().GetLabels()[model.GitLabel] != ""
	}}
}
