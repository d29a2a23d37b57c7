package volumes

import (
	"fmt"
	"strings"
	"time"

	"github.com/docker/go-units"

	"github.com/skep-dev/skep/api/skepv1"
)

// Question is why a task waits until a user has chosen its data. Package remedy finds the commands that answer it.
type Question struct {
	// Cause says what is in doubt.
	Cause string
	// Candidates are the copies that may have the task's data, and are on nodes of the swarm.
	Candidates []Candidate
	// MayStartEmpty is set if none of them need be its data, and Apart if they are different volumes that it needs together.
	MayStartEmpty, Apart bool
	// AwaitsReports and AwaitsFormerManagers are set if those hosts in Settings may have another copy.
	AwaitsReports, AwaitsFormerManagers bool

	slot *skepv1.Slot
}

// Candidate is a volume on one node.
type Candidate struct{ Volume, NodeID string }

// String returns the cause with a hint, for the errors of tasks and commands. It returns "" for nil.
func (q *Question) String() string {
	if q == nil {
		return ""
	}
	choose := "choose with `skep volume assign " + SlotName(q.slot) + " NODE`"
	if q.AwaitsReports || q.AwaitsFormerManagers {
		return q.Cause + ": bring that host back, or " + choose
	}
	return q.Cause + ": " + choose
}

func (q *query) ask(cause string, copies ...*nodeCopy) *Question {
	question := &Question{Cause: cause, slot: q.slot}
	for _, c := range copies {
		isCandidate := !c.GetLost() && q.s.Node(c.GetNodeId()) != nil
		if isCandidate {
			question.Candidates = append(question.Candidates, Candidate{c.GetName(), c.GetNodeId()})
		}
	}
	question.MayStartEmpty = len(question.Candidates) == 0
	return question
}

func (q *query) askToChoose(m mount, copies ...*nodeCopy) *Question {
	question := q.ask(fmt.Sprintf("volume %s has data on %s", m.name, q.describe(copies...)), copies...)
	question.MayStartEmpty = true
	return question
}

func (q *query) askToUnite(m mount, copies []*nodeCopy) *Question {
	return q.ask(fmt.Sprintf("the shared volume %s has data on %s, which Skep does not merge", m.name, q.describe(copies...)), copies...)
}

// conflict asks about two choices that need different nodes, and otherwise returns nil.
func (q *query) conflict(a, b choice) *Question {
	needsNode := func(c choice) bool { return c.required && c.copy != nil }
	if !needsNode(a) || !needsNode(b) || a.copy.GetNodeId() == b.copy.GetNodeId() {
		return nil
	}
	if a.own && !b.own || isPin(a.name) {
		a, b = b, a
	}
	other := "its other data"
	if !isPin(b.name) {
		other = "volume " + b.copy.GetName()
	}
	where := func(c *nodeCopy) string {
		if c.GetLost() {
			return "was on node " + c.GetHostname() + ", which no longer has it"
		}
		return "is on " + q.describe(c)
	}
	question := q.ask(fmt.Sprintf("volume %s %s, but %s %s", a.copy.GetName(), where(a.copy), other, where(b.copy)), a.copy, b.copy)
	question.Apart = true
	return question
}

// describe names the nodes of copies, with their sizes and last writes as far as they are known.
func (rs *recordSet) describe(copies ...*nodeCopy) string {
	texts := make([]string, len(copies))
	for i, c := range copies {
		texts[i] = "node " + c.GetHostname()
		if c.GetLost() {
			texts[i] += " (deleted or replaced)"
		} else if rs.s.Node(c.GetNodeId()) == nil {
			texts[i] += " (no longer in the swarm)"
		} else if c.GetWrittenAt() != nil {
			texts[i] += fmt.Sprintf(" (%s, last written %s)", units.HumanSizeWithPrecision(float64(c.GetBytes()), 3),
				c.GetWrittenAt().AsTime().Format(time.RFC3339))
		}
	}
	return strings.Join(texts, " and on ")
}
