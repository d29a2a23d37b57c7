package verdict

import (
	"fmt"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/phrase"
)

// scheduled is the verb of a job with a schedule. No wait includes its runs.
const scheduled = "scheduled"

// awaitingRoutes is the state of a service while a node may not route to one of its tasks yet.
const awaitingRoutes = "waiting for all nodes to route to the new tasks"

// Progress is a service's progress toward its desired state.
type Progress struct {
	// Name is empty until a manager has responded.
	Name string
	// Running counts the tasks that are in the state Verb, and Old those of an earlier spec that still run.
	Running, Want, Old int
	// Verb is the desired state of the tasks: running or complete.
	Verb string
	// State is the current activity or problem.
	State string
}

func progressOf(p *skepv1.RolloutProgress, g Goal) Progress {
	out := Progress{
		Name: p.GetServiceName(), Running: int(p.GetRunning() + p.GetCompleted()), Want: int(p.GetWanted()), Old: int(p.GetOld()),
		Verb: "running", State: p.GetWaiting(),
	}
	switch {
	case p.GetScheduled():
		return Progress{Name: out.Name, Verb: scheduled}
	case g == Completed || p.GetJob():
		out.Verb, out.Running = "complete", int(p.GetSucceeded())
	case p.GetCompleted() > 0 && p.GetCompleted() == p.GetWanted():
		out.Verb = "complete"
	case g == Replicas:
		out.Running, out.Old = int(p.GetServing()+p.GetCompleted()), 0
	}
	return out
}

// String formats the progress as one line.
func (p Progress) String() string {
	s := fmt.Sprintf("%s: %d/%d %s", p.Name, p.Running, p.Want, p.Verb)
	switch {
	case p.Name == "":
		return p.State
	case p.Verb == scheduled:
		return p.Name + ": " + scheduled
	case p.Old > 0:
		s = fmt.Sprintf("%s: %d/%d updated, %s running", p.Name, p.Running, p.Want, phrase.Plural(p.Old, "old task"))
	}
	if p.State != "" {
		s += " (" + p.State + ")"
	}
	return s
}
