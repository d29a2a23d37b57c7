package timeline

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/store"
)

// The types of the events that mark the duration of a problem.
const (
	problemBegan = "problem-began"
	problemEnded = "problem-ended"
)

const beganPrefix = "Problem began: "

const (
	// endDelay is how long a problem must be gone before its end is recorded. It is short, because the next leader would
	// take a recurrence for the same problem.
	endDelay = 4 * time.Second
	// leaderGrace is how long a new leader ends no problem, because it has no reports of nodes yet.
	leaderGrace = 25 * time.Second
	// maxBackdate is how far the event of a beginning may precede the evaluation that found it.
	maxBackdate = time.Minute
)

// Problems tracks the problems whose beginning the timeline has recorded, for one term of leadership. It is not safe for
// concurrent use.
type Problems struct {
	open  map[string]*openProblem // by key
	first time.Time               // of the first update
}

type openProblem struct {
	began *skepv1.Event
	gone  time.Time // when it was first missed; zero while it is present
}

// OpenProblems returns the problems that have begun and not ended according to the timeline. One whose beginning has been
// evicted begins again.
func OpenProblems(s *store.Snapshot) *Problems {
	p := &Problems{open: map[string]*openProblem{}}
	for _, e := range slices.Backward(List(s, Query{})) {
		switch e.GetType() {
		case problemBegan:
			p.open[e.GetProblem()] = &openProblem{began: e}
		case problemEnded:
			delete(p.open, e.GetProblem())
		}
	}
	return p
}

// HadProblem reports whether a service had a problem with a code at a time, according to the timeline.
func HadProblem(s *store.Snapshot, service, code string, at time.Time) bool {
	key := problemcode.Key(&skepv1.Problem{Code: code}, service)
	for _, e := range List(s, Query{Service: service}) {
		if e.GetProblem() == key && !e.GetTime().AsTime().After(at) {
			return e.GetType() == problemBegan
		}
	}
	return false
}

// Any reports whether a problem is open.
func (p *Problems) Any() bool { return len(p.open) > 0 }

// Update returns the events for the difference to the current problems, which must name all their objects and quote no
// output of containers.
func (p *Problems) Update(s *store.Snapshot, current []*skepv1.Problem, now time.Time) (events []*skepv1.Event) {
	d, present := deriver{state: s}, map[string]bool{}
	if p.first.IsZero() {
		p.first = now
	}
	for _, problem := range recorded(current) {
		for _, e := range d.beginnings(problem, now) {
			present[e.GetProblem()] = true
			if p.open[e.GetProblem()] == nil {
				p.open[e.GetProblem()], events = &openProblem{began: e}, append(events, e)
			}
		}
	}
	for _, key := range slices.Sorted(maps.Keys(p.open)) {
		switch open := p.open[key]; {
		case present[key]:
			open.gone = time.Time{}
		case open.gone.IsZero():
			open.gone = now
		case now.Sub(open.gone).Abs() >= endDelay && now.Sub(p.first).Abs() >= leaderGrace:
			events = append(events, ending(open.began, open.gone))
			delete(p.open, key)
		}
	}
	return events
}

// recorded returns the problems that the timeline records, with their consequences.
func recorded(problems []*skepv1.Problem) (all []*skepv1.Problem) {
	for _, p := range problems {
		if p.GetCode() != problemcode.UserCertificate { // only admins may see the names of users
			all = append(append(all, p), p.GetConsequences()...)
		}
	}
	return all
}

// beginnings returns the event that marks the beginning of a problem, for each of its objects.
func (d *deriver) beginnings(p *skepv1.Problem, now time.Time) (events []*skepv1.Event) {
	at, level := now, Warning
	if since := p.GetSince().AsTime(); since.Before(now) && now.Sub(since) < maxBackdate {
		at = since
	}
	if p.GetSeverity() == skepv1.Severity_SEVERITY_DOWN {
		level = Error
	}
	names := p.GetNames()
	if len(names) == 0 {
		names = []string{""}
	}
	for _, name := range names {
		e := new(skepv1.Event)
		switch p.GetKind() {
		case "service":
			e = d.aboutNamed(name)
		case "node", "manager":
			e.Node, _, _ = strings.Cut(name, " (") // some are followed by the node's ID
		}
		e.Time, e.Type, e.Level, e.Count, e.Problem = timestamppb.New(at), problemBegan, level, 1, problemcode.Key(p, name)
		text := cmp.Or(p.GetCause(), p.GetText())
		if len(names) > 1 { // tells the events apart
			text = cmp.Or(e.GetNode(), name) + ": " + text
		}
		e.Text = oneLine(beganPrefix + text)
		events = append(events, e)
	}
	return events
}

// Leaderless returns the events for a time in which a manager had no leader.
func Leaderless(s *store.Snapshot, nodeID string, from, to time.Time) []*skepv1.Event {
	name := model.NodeName(s.Node(nodeID))
	began := &skepv1.Event{
		Time: timestamppb.New(from), Type: problemBegan, Level: Error, Count: 1, Node: name, Problem: problemcode.QuorumLost + "/" + name,
		Text: beganPrefix + "manager " + name + " has no leader: the swarm accepts no changes",
	}
	return []*skepv1.Event{began, ending(began, to)}
}

// ending returns the event that marks the end of a problem. It has the text and the level of the beginning, so that a
// filter shows both or neither.
func ending(began *skepv1.Event, at time.Time) *skepv1.Event {
	e := model.Clone(began)
	lasted := max(0, at.Sub(began.GetTime().AsTime())).Round(time.Second)
	e.Id, e.Time, e.Type, e.Lasted = 0, timestamppb.New(at), problemEnded, durationpb.New(lasted)
	e.Text = oneLine("Problem ended after " + lasted.String() + ": " + strings.TrimPrefix(began.GetText(), beganPrefix))
	return e
}

// summary names the object and the code of the problem that an event is about.
func summary(e *skepv1.Event) string {
	code, name, _ := strings.Cut(e.GetProblem(), "/")
	switch {
	case e.GetService() != "":
		name = "service " + e.GetService()
	case e.GetNode() != "":
		name = "node " + e.GetNode()
	}
	return cmp.Or(name, "the swarm") + " (" + code + ")"
}

// hideDetails shortens the event of a problem for a user with a scope. The leader describes problems with its view of the
// whole swarm, so their text can name other teams' objects.
func hideDetails(e *skepv1.Event) {
	switch e.GetType() {
	case problemBegan:
		e.Text = beganPrefix + summary(e)
	case problemEnded:
		e.Text = "Problem ended: " + summary(e)
		if e.GetLasted() != nil {
			e.Text = "Problem ended after " + e.GetLasted().AsDuration().String() + ": " + summary(e)
		}
	}
}
