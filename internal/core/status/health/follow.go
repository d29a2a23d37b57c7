package health

import (
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/image/autoupdate"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/problemcode"
)

// followProblems reports the services whose last attempt to follow their tag failed.
func followProblems(e *evaluation) []*skepv1.Problem {
	var failed Groups
	for _, v := range e.withLabel(workload.FollowLabel) {
		if !autoupdate.Follows(v.record.GetSpec()) {
			continue
		}
		if why := autoupdate.Records().Get(e.State.Whole(), v.GetId()).GetError(); why != "" {
			failed.Add(why, v.GetName(), time.Time{})
		}
	}
	return failed.Problems(Type{problemcode.FollowFailed, Soon, OfServices}, func(why string, names []string) *skepv1.Problem {
		return &skepv1.Problem{Text: subject("service", names) + " cannot follow the image tag: " + why, Command: "skep explain " + names[0]}
	})
}
