package health

import (
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/problemcode"
)

// startFaultProblems reports the nodes that are up, but cannot start tasks.
func startFaultProblems(e *evaluation) []*skepv1.Problem {
	var faults Groups
	for n := range e.State.Nodes() {
		if nodespec.CannotStart(n) && !isDown(n) {
			faults.Add(nodespec.StartFault(n), model.NodeName(n), time.Time{})
		}
	}
	return faults.Problems(Type{problemcode.NodeCannotStart, Impaired, OfNodes}, func(cause string, names []string) *skepv1.Problem {
		return &skepv1.Problem{Text: subject("node", names) + " cannot start tasks: " + cause}
	})
}
