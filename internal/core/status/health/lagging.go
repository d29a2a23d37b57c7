package health

import (
	"maps"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/problemcode"
)

// laggingProblems reports the nodes that rollouts no longer wait for, because they are behind with their networks.
// networkProblems reports those that know the cause.
func laggingProblems(e *evaluation) []*skepv1.Problem {
	var behind Groups
	lagging := e.Observed.GetLaggingNodes()
	for _, id := range slices.Sorted(maps.Keys(lagging)) {
		n := e.State.Node(id)
		if model.NodeReady(n) && e.Observed.GetReports()[id].GetNetworkError() == "" {
			behind.Add("", model.NodeName(n), timeOf(lagging[id]))
		}
	}
	return behind.Problems(Type{problemcode.NetworkError, Impaired, OfNodes}, func(_ string, names []string) *skepv1.Problem {
		return &skepv1.Problem{
			Headline: "behind with network changes",
			Text: subject("node", names) + pick(len(names), " is", " are") + " behind with network changes, so connections from there " +
				"may not reach new tasks: check the load with `skep top`; if it is low, restart the daemon with `skep restart` on that host",
			Command: "skep top",
		}
	})
}
