package health

import (
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/problemcode"
)

// repairNotes names the damaged files that nodes have recently set aside. The nodes decide what is recent.
func repairNotes(e *evaluation) []*skepv1.Problem {
	var repairs Groups
	for n := range e.State.Nodes() {
		list := nodespec.Repairs(n.GetDescription())
		subjects := make([]string, len(list))
		for i, r := range list {
			subjects[i] = r.Subject
		}
		for _, r := range list {
			repairs.Add(strings.Join(subjects, "; "), model.NodeName(n), r.Time)
		}
	}
	return repairs.Problems(Type{Code: problemcode.NodeRepaired, Kind: OfNodes}, func(files string, names []string) *skepv1.Problem {
		return &skepv1.Problem{
			Text: subject("node", names) + " recently set aside what was damaged: " + files +
				". Check the disk; `skep disk` shows the space that damaged files take",
			Command: "skep events " + names[0],
		}
	})
}
