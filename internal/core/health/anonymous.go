package health

import (
	"fmt"
	"slices"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/anonymous"
	"github.com/skep-dev/skep/internal/core/problemcode"
)

// anonymousNotes names the files that services have written to anonymous volumes, unless a user has dismissed them.
func anonymousNotes(e *evaluation) []*skepv1.Problem {
	byService := map[string][]*skepv1.AnonymousVolume{}
	for n, report := range e.reports() {
		for _, v := range report.GetAnonymousVolumes() {
			if t := e.State.Task(v.GetTaskId()); t.GetNodeId() == n.GetId() && anonymous.Runs(t) {
				byService[t.GetServiceId()] = append(byService[t.GetServiceId()], v)
			}
		}
	}
	var notes []*skepv1.Problem
	for _, s := range e.services {
		if len(byService[s.GetId()]) == 0 {
			continue
		}
		for _, v := range anonymous.Written(byService[s.GetId()]) {
			if slices.Contains(anonymous.Dismissed(e.State, s.GetName()), v.GetPath()) {
				continue
			}
			command := "skep volume dismiss " + s.GetName()
			notes = append(notes, &skepv1.Problem{
				Code: problemcode.AnonymousVolume, Kind: OfServices, Names: []string{s.GetName()}, Command: command,
				Text: fmt.Sprintf("%s, which its next task does not get. %s; if they are temporary, run `%s`",
					anonymous.Describe(s.GetName(), v), anonymous.Advice, command),
			})
		}
	}
	return notes
}
