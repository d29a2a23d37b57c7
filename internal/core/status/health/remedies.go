package health

import (
	"cmp"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/status/remedy"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file gives storage problems their remedies. Trying those is expensive, so it is done only for the problems that
// are shown.

// advice lists the candidates for the remedies of a problem, of which some may be nil.
type advice func(remedy.Advisor) []*skepv1.Remedy

// dataProblem is a problem of a service's data whose text has no remedies yet.
type dataProblem struct {
	*skepv1.Problem

	advice advice
}

// aboutData returns a problem about the data of a service.
func aboutData(code, service, text string, find advice) dataProblem {
	return dataProblem{&skepv1.Problem{
		Code: code, Severity: Impaired, Kind: OfServices, Names: []string{service}, Text: text, Command: "skep volume ls " + service,
	}, find}
}

// advised returns some problems, and keeps their advice for addRemedies.
func (e *evaluation) advised(problems ...dataProblem) (list []*skepv1.Problem) {
	for _, p := range problems {
		e.advice[p.Problem], list = p.advice, append(list, p.Problem)
	}
	return list
}

// addRemedies tries the advice of some problems, and adds what works to their fields and texts.
func (e *evaluation) addRemedies(problems []*skepv1.Problem) []*skepv1.Problem {
	for _, p := range problems {
		find := e.advice[p]
		if find == nil {
			continue
		}
		a := remedy.New(e.State, e.now)
		a.Persists = func(after *store.Snapshot) bool { return e.persists(p, after) }
		a.DownSince = func(n *api.Node) time.Time {
			if !isDown(n) {
				return time.Time{}
			}
			return e.nodeSince(n)
		}
		p.Remedies = a.List(find(a)...)
		if len(p.GetRemedies()) > 0 {
			p.Summary = p.GetText()
		}
		for _, r := range p.GetRemedies() {
			p.Text += ". " + r.GetText()
		}
	}
	return problems
}

// persists reports whether another state has a problem about the volumes of a service too.
func (e *evaluation) persists(p *skepv1.Problem, after *store.Snapshot) bool {
	return slices.ContainsFunc(volumeProblemsOf(after, p.GetNames()[0]), func(o dataProblem) bool { return o.GetText() == p.GetText() })
}

// explained returns a line for each of some problems, and for each of their remedies.
func (e *evaluation) explained(problems []dataProblem) (lines []string) {
	for _, p := range e.addRemedies(e.advised(problems[:min(len(problems), MaxNamed)]...)) {
		lines = append(lines, cmp.Or(p.GetSummary(), p.GetText()))
		for _, r := range p.GetRemedies() {
			lines = append(lines, "  "+r.GetText())
		}
	}
	return lines
}
