package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/problemcode"
)

// versionProblems reports the managers that are too old to take part in raft, and the workers that are too old for new
// tasks.
func versionProblems(e *evaluation) []*skepv1.Problem {
	var managers, workers Groups
	level := e.State.Level()
	for n := range e.State.Nodes() {
		switch {
		case feature.IsOlderManager(n, level):
			managers.Add(feature.VersionOf(n), model.NodeName(n), time.Time{})
		case feature.Outdated(n.GetDescription()):
			workers.Add(feature.VersionOf(n), model.NodeName(n), time.Time{})
		}
	}
	describe := func(role, consequence string) func(string, []string) *skepv1.Problem {
		return func(version string, names []string) *skepv1.Problem {
			return &skepv1.Problem{Text: fmt.Sprintf("Skep %s on %s is too old for the swarm: %s until you run `skep nodes upgrade`",
				version, listed(role, names), consequence)}
		}
	}
	return slices.Concat(
		managers.Problems(Type{problemcode.ManagerTooOld, Impaired, OfManagers}, describe("manager", "it takes no part in Raft")),
		workers.Problems(Type{problemcode.WorkerTooOld, Impaired, OfNodes},
			describe("worker", "it keeps its tasks, but gets no new ones and makes no backups")))
}
