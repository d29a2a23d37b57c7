package health

import (
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/status/notify"
)

// notifyProblems reports the notification targets that do not accept messages or heartbeats.
func notifyProblems(e *evaluation) []*skepv1.Problem {
	var list []*skepv1.Problem
	for _, r := range notify.Records().List(e.State, "") {
		if why, name := notify.Failure(r), r.GetTarget().GetName(); why != "" {
			list = append(list, &skepv1.Problem{
				Code: problemcode.NotifyFailing, Severity: Soon, Kind: OfSwarm, Names: []string{name},
				Text: "notification target " + name + ": " + why, Command: "skep notify test " + name,
			})
		}
	}
	return list
}

// setupNotes is one note about what a swarm with services still lacks: backups, notifications or both.
func setupNotes(e *evaluation) []*skepv1.Problem {
	notes := uncoveredNotes(e)
	if !e.lacksNotifications() {
		return notes
	}
	const text = "the swarm notifies no one of problems: add a webhook or a heartbeat with `skep notify add`, or run `skep notify dismiss`"
	if len(notes) > 0 {
		notes[0].Text += ". Also, " + text
		return notes
	}
	return []*skepv1.Problem{{Code: problemcode.NoNotifications, Kind: OfSwarm, Text: text, Command: "skep notify add --help"}}
}

// lacksNotifications reports whether a swarm has services but no target, and no admin has accepted that.
func (e *evaluation) lacksNotifications() bool {
	if len(e.services) == 0 || e.State.Scoped() {
		return false
	}
	return len(notify.Records().List(e.State.Whole(), "")) == 0 && !notify.Settings().Get(e.State).GetDismissed()
}
