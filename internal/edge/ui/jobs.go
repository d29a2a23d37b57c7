package ui

import (
	"fmt"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/task/jobs"
)

// jobsPage lists the jobs, and the services that have run to completion like one.
func jobsPage(v *view) []section {
	list, pager := paged(v, "page", slices.DeleteFunc(worstFirst(v.overview.GetServices()), func(o *skepv1.ServiceOverview) bool {
		return !model.IsJob(v.s.Service(o.GetId()).GetSpec()) && o.GetHealth() != health.Complete && o.GetHealth() != health.Failed
	}))
	t := table{
		Columns: []column{
			{"Name", names},
			{"Status", status},
			{Name: "Schedule"},
			{Name: "Next run"},
			{"Last run", prosaic},
			{"Actions", buttons},
		},
		Empty: nothing("No jobs", "A job is a service with the mode `replicated-job`. The label `skep.schedule` runs it on a schedule."),
		Pager: pager,
	}
	for _, o := range list {
		s, record := v.s.Service(o.GetId()), jobs.Find(v.s, o.GetId())
		schedule, next, actions := dim("Runs once"), none(), cell{}
		if workload.Scheduled(s.GetSpec()) {
			schedule, next = code(s.GetSpec().GetAnnotations().GetLabels()[workload.ScheduleLabel]), whenStamp(record.GetNext())
			actions = cell{v.button("run", "service", o.GetName())}
		}
		if record.GetPaused() {
			next = tag("paused")
		}
		last := cell{text(phrase.Plural(int(o.GetCompleted()), "task") + " completed")}
		if run := jobs.Newest(record); run != nil {
			last = append(prose(capitalized(jobs.Describe(run))), detail(whenStamp(run.GetStarted())))
			if run.GetState() == jobs.Running {
				last = cell{text(fmt.Sprintf("Run %d started ", run.GetNumber())), ago(run.GetStarted().AsTime())}
			}
		} else if record != nil {
			last = cell{dim("Never")}
		}
		t.add(o.GetName(), cell{linkTo("service", o.GetName())}, cell{v.serviceBadge(o)}, cell{schedule}, cell{next}, last, actions)
	}
	return []section{card("jobs-card", "", t.block("jobs"))}
}

// runsCard lists the recent runs of a scheduled job or a one-off command.
func (v *view) runsCard(s *api.Service) section {
	record := jobs.Find(v.s, s.GetId())
	if record == nil {
		return card("runs-card", "")
	}
	t := table{
		Columns: []column{{Name: "Run"}, {"Result", status}, {"Started", names}, {Name: "Duration"}, {"Reason", prosaic}},
		Empty:   nothing("No runs yet", capitalized(jobs.Outlook(record))),
	}
	states := map[skepv1.JobRun_State]State{
		jobs.Running: Changing, skepv1.JobRun_STATE_SUCCEEDED: OK, skepv1.JobRun_STATE_FAILED: Down, skepv1.JobRun_STATE_STOPPED: Idle,
	}
	for _, run := range record.GetRuns() {
		took := none()
		if run.GetEnded() != nil {
			took = text(jobs.Duration(run).String())
		}
		t.add(fmt.Sprint(run.GetNumber()), cell{number(run.GetNumber())}, cell{badge(states[run.GetState()], capitalized(jobs.StateName(run)))},
			author(whenStamp(run.GetStarted()), run.GetRequestedBy()), cell{took}, prose(capitalized(strings.TrimSpace(run.GetReason()))))
	}
	return card("runs-card", "Runs", t.block("runs"))
}
