package health

import (
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/notify"
	"github.com/skep-dev/skep/internal/core/problemcode"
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
