package health

import (
	"fmt"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/phrase"
)

// summarize returns the health of the swarm and a short summary of it.
func summarize(r *skepv1.OverviewResponse) (health, summary string) {
	services, nodesDown := map[string]int{}, 0
	for _, v := range r.GetServices() {
		services[v.GetHealth()]++
	}
	for _, n := range r.GetNodes() {
		if n.GetHealth() == Down {
			nodesDown++
		}
	}
	if len(r.GetDetails()) == 0 {
		if n := services[Changing]; n > 0 {
			return Changing, phrase.Plural(n, "service") + pick(n, " is changing", " are changing")
		}
		return Healthy, "Nothing is wrong"
	}
	health = Degraded
	if r.GetDetails()[0].GetSeverity() == Outage {
		health = Down
	}
	some := func(n int, one, many string) string {
		return fmt.Sprintf("%d of %s %s", n, phrase.Plural(len(r.GetServices()), "service"), pick(n, one, many))
	}
	switch {
	case services[Down] > 0:
		return health, some(services[Down], "is down", "are down")
	case nodesDown > 0:
		return health, phrase.Plural(nodesDown, "node") + pick(nodesDown, " is down", " are down")
	case services[Failed] > 0:
		return health, some(services[Failed], "has failed", "have failed")
	case services[Degraded] > 0 && health == Degraded:
		return health, some(services[Degraded], "is degraded", "are degraded")
	default:
		return health, phrase.Plural(len(r.GetDetails()), "problem")
	}
}

func pick(n int, one, many string) string {
	if n == 1 {
		return one
	}
	return many
}
