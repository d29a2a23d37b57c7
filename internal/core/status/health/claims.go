package health

import (
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/problemcode"
)

// claimProblems reports the services that compete with another team for a port, for addresses or for the name of an image.
func claimProblems(e *evaluation) []*skepv1.Problem {
	var services Groups
	for _, v := range e.services {
		for _, text := range v.facts.conflicts {
			services.Add(text, v.GetName(), time.Time{})
		}
	}
	return services.Problems(Type{problemcode.ClaimConflict, Soon, OfServices}, func(text string, names []string) *skepv1.Problem {
		return &skepv1.Problem{Text: subject("service", names) + ": " + text, Command: "docker service inspect " + names[0]}
	})
}

// inputNotes tells admins which services with host access depend on something that a team can change.
func inputNotes(e *evaluation) (notes []*skepv1.Problem) {
	for _, v := range e.services {
		for _, text := range v.facts.openInputs {
			notes = append(notes, &skepv1.Problem{
				Code: problemcode.PrivilegedInput, Severity: Soon, Kind: OfServices, Names: []string{v.GetName()},
				Text: "service " + v.GetName() + " " + text,
			})
		}
	}
	return notes
}
