package health

import (
	"fmt"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/task/autoscale"
)

// scaleProblems reports the services that the autoscaler cannot scale.
func scaleProblems(e *evaluation) []*skepv1.Problem {
	var limited, blind Groups
	for _, v := range e.services {
		switch s := e.Observed.GetScaling()[v.GetId()]; s.GetProblemCode() {
		case problemcode.ScaleLimited:
			limited.Add(s.GetProblem(), v.GetName(), timeOf(s.GetSince()))
		case problemcode.ScaleNoMetrics:
			blind.Add(s.GetProblem(), v.GetName(), timeOf(s.GetSince()))
		}
	}
	describe := func(text string, names []string) *skepv1.Problem {
		return &skepv1.Problem{Text: subject("service", names) + ": " + text, Command: "skep explain " + names[0]}
	}
	return slices.Concat(
		limited.Problems(Type{problemcode.ScaleLimited, Impaired, OfServices}, describe),
		blind.Problems(Type{problemcode.ScaleNoMetrics, Soon, OfServices}, describe))
}

// scaleNotes explains the number of replicas of an autoscaled service.
func (e *evaluation) scaleNotes(v *service) []string {
	p, scaled := autoscale.Of(v.record.GetSpec())
	switch s := e.Observed.GetScaling()[v.GetId()]; {
	case !scaled:
		return nil
	case p.Min == p.Max:
		return []string{fmt.Sprintf("autoscaling: the replicas are pinned to %d", p.Min)}
	case s == nil:
		return []string{"autoscaling: the load has not been measured yet"}
	case s.GetProblem() != "":
		return append([]string{"autoscaling: " + s.GetProblem()}, s.GetNotes()...)
	default:
		return s.GetNotes()
	}
}
