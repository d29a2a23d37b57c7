package health

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/storage/hostdirs"
)

// staleDirectoryProblems reports the services whose tasks read what a stopped Docker Engine has left, in place of
// Skep's data.
func staleDirectoryProblems(e *evaluation) (list []*skepv1.Problem) {
	for _, v := range e.services {
		if !v.facts.hasBinds {
			continue
		}
		nodes := func(yield func(*api.Node) bool) {
			for t := range e.State.TasksByService(v.GetId()) {
				if !ended(t) && !yield(e.State.Node(t.GetNodeId())) {
					return
				}
			}
		}
		for _, text := range hostdirs.StaleMounts(v.record.GetSpec(), nodes) {
			list = append(list, &skepv1.Problem{
				Code: problemcode.DirectoryStale, Severity: Impaired, Kind: OfServices, Names: []string{v.GetName()}, Text: text,
			})
		}
	}
	return list
}
