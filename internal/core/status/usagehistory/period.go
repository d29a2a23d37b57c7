// Package usagehistory defines the periods and the series of the usage history, and how series are combined.
//
// worker/usagelog stores the history of one node, and control/load merges those of all nodes.
package usagehistory

import (
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
)

const (
	// Retention is how long nodes keep their history.
	Retention = 7 * 24 * time.Hour
	// MaxSteps bounds the length of a series.
	MaxSteps = 180
)

// Minute returns the minutes from 1970 to a time.
func Minute(t time.Time) int64 { return t.Unix() / 60 }

// TimeOf is the inverse of Minute.
func TimeOf(minute int64) time.Time { return time.Unix(minute*60, 0) }

// Period returns a query for the shortest round steps that cover a period. A zero until means now.
func Period(since, until, now time.Time) (*skepv1.UsageHistoryQuery, error) {
	oldest := now.Add(-Retention)
	if until.IsZero() || until.After(now) {
		until = now
	}
	switch {
	case since.After(now):
		return nil, model.Errorf(model.Invalid, "the period begins in the future: give an earlier time for since")
	case since.After(until):
		return nil, model.Errorf(model.Invalid, "the period begins after its end: give an earlier time for since")
	case until.Before(oldest):
		return nil, model.Errorf(model.Invalid, "nodes keep their usage history for seven days: give a later time for until")
	}
	first, last := max(Minute(since), Minute(oldest)), Minute(until)
	q := &skepv1.UsageHistoryQuery{Now: Minute(now)}
	for _, step := range []int64{1, 2, 5, 10, 15, 30, 60} {
		q.Start = first - first%step
		q.StepMinutes = uint32(step)
		q.Steps = uint32((last-q.GetStart())/step + 1)
		if q.GetSteps() <= MaxSteps {
			break
		}
	}
	return q, nil
}

// StepTime returns when a step of a history begins.
func StepTime(h *skepv1.UsageHistory, step int) time.Time {
	return h.GetStart().AsTime().Add(time.Duration(step) * time.Duration(h.GetStepSeconds()) * time.Second)
}
