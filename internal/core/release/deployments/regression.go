package deployments

import (
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// This file keeps the mark of a deployment that has succeeded, and after which something began to fail.

const (
	// WatchPeriod is how long after a deployment a first failure counts.
	WatchPeriod = 10 * time.Minute
	// QuietPeriod is how long nothing must fail to end a regression.
	QuietPeriod = 5 * time.Minute
	// provenAfter is how long a release must run without a further failure to count as one that has worked after all.
	provenAfter = 24 * time.Hour
	// regressionStep is the precision of the time of the last failure. It limits the writes.
	regressionStep = 15 * time.Second
)

// WatchedUntil returns until when a failure can begin or prolong the regression of a deployment. One that has ended does
// not begin again.
func WatchedUntil(d *skepv1.DeploymentSummary) time.Time {
	switch {
	case d.GetState() != Deployed || d.GetRevision() == 0 || d.GetJoined() || d.GetRollback() != nil:
		return time.Time{}
	case d.GetRegression() != nil:
		return d.GetRegression().GetLastAt().AsTime().Add(QuietPeriod)
	}
	return d.GetEnded().AsTime().Add(WatchPeriod)
}

// NoteRegression adds what fails now, which may be nil, to a summary. It reports whether that has changed the summary.
func NoteRegression(d *skepv1.DeploymentSummary, found *skepv1.Regression) bool {
	known := d.GetRegression()
	switch {
	case found == nil:
		return false
	case known == nil:
		d.Regression = found
	case found.GetLastAt().AsTime().Sub(known.GetLastAt().AsTime()) >= regressionStep:
		known.LastAt = found.GetLastAt()
	default:
		return false
	}
	return true
}

// Suspects returns the services that still have their version from a deployment, apart from jobs and migrations.
func Suspects(s *store.Snapshot, d *skepv1.DeploymentSummary) []history.Change {
	return slices.DeleteFunc(history.StillRunning(s, d.GetStack(), Revisions(d)), func(c history.Change) bool {
		return workload.RunsToCompletion(c.Service.GetSpec()) || workload.HasRuns(c.Service.GetSpec())
	})
}

// IsRegressed reports whether the regression of a deployment lasts: it has not been quiet for long enough, and what is
// suspected has been neither rolled back nor replaced.
func IsRegressed(s *store.Snapshot, d *skepv1.DeploymentSummary, now time.Time) bool {
	r := d.GetRegression()
	return r != nil && now.Before(WatchedUntil(d)) && slices.ContainsFunc(Suspects(s, d), func(c history.Change) bool {
		return r.GetOfRoute() || slices.Contains(r.GetServices(), c.Name)
	})
}

// IsUnstable reports whether a service is suspected of a regression, and has not proven itself since.
func IsUnstable(s *store.Snapshot, service *api.Service, now time.Time) bool {
	name := model.NameOf(service)
	return slices.ContainsFunc(Summaries(s, stackname.FromLabel(service.GetSpec().GetAnnotations())), func(d *skepv1.DeploymentSummary) bool {
		r := d.GetRegression()
		isNamed := r.GetOfRoute() || slices.Contains(r.GetServices(), name)
		isOfService := func(c history.Change) bool { return c.Name == name }
		isRecent := now.Sub(r.GetLastAt().AsTime()) < provenAfter
		return isNamed && isRecent && slices.ContainsFunc(Suspects(s, d), isOfService)
	})
}
