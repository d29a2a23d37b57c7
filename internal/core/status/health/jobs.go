package health

import (
	"cmp"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/task/jobs"
)

// jobWithRuns evaluates a scheduled job or a one-off command. A failed attempt is no problem until the run has failed.
func (e *evaluation) jobWithRuns(record *api.Service) *service {
	r := jobs.Find(e.State, record.GetId())
	if active := jobs.Active(record, r); active != nil {
		v := e.judgeService(active)
		v.runs = r
		retries := slices.ContainsFunc(v.slots, func(s *slot) bool { return s.last(hasFailed) != nil })
		if v.code != "" && (retries || !workload.Scheduled(record.GetSpec())) {
			v.code, v.Health = "", Changing
		}
		return v
	}
	v := &service{record: record, runs: r, ServiceOverview: &skepv1.ServiceOverview{
		Id: record.GetId(), Name: model.NameOf(record), Mode: modeOf(record.GetSpec()), Health: Idle, Reason: jobs.Outlook(r),
	}}
	switch last := jobs.Newest(r, jobs.Succeeded, jobs.Failed); {
	case last != nil && !workload.Scheduled(record.GetSpec()): // the user has its exit code
		v.Health, v.Reason = Complete, jobs.Describe(last)
		if last.GetState() == jobs.Failed {
			v.Failed = 1
		}
	case last.GetState() == jobs.Failed && !r.GetPaused():
		v.Health, v.Reason = Failed, jobs.Describe(last)
	}
	return v
}

// scheduleProblems reports failed and skipped runs, and clocks that keep runs from starting.
func scheduleProblems(e *evaluation) []*skepv1.Problem {
	var codes []string
	groups := map[string]*Groups{}
	for _, v := range e.services {
		if v.runs == nil || v.runs.GetPaused() || !workload.Scheduled(v.record.GetSpec()) {
			continue
		}
		add := func(code, text string, since time.Time) {
			if groups[code] == nil {
				codes, groups[code] = append(codes, code), new(Groups)
			}
			groups[code].Add(text, v.GetName(), since)
		}
		if last := jobs.Newest(v.runs, jobs.Succeeded, jobs.Failed); last.GetState() == jobs.Failed {
			add(problemcode.RunFailed, jobs.Describe(last), timeOf(cmp.Or(last.GetEnded(), last.GetStarted())))
		}
		if n := v.runs.GetNotice(); n != nil {
			add(n.GetCode(), n.GetText(), time.Time{})
		}
		if v.runs.GetClockError() != "" {
			add(problemcode.ScheduleClock, jobs.Outlook(v.runs), timeOf(v.runs.GetNext()))
		}
	}
	var list []*skepv1.Problem
	for _, code := range codes {
		list = append(list, groups[code].Problems(Type{code, Impaired, OfServices}, func(text string, names []string) *skepv1.Problem {
			return &skepv1.Problem{Text: subject("job", names) + ": " + text, Command: "skep runs " + names[0]}
		})...)
	}
	return list
}
