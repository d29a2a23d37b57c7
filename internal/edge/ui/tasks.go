package ui

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

const (
	// maxPast bounds the ended tasks on a service's page, and maxChecked those whose health checks it shows.
	maxPast, maxChecked = 20, 10
	// checksEvery is how often the results of health checks are fetched.
	checksEvery = 10 * time.Second
)

// taskName is a task's name without its ID.
func taskName(t *api.Task) string { return strings.TrimSuffix(model.TaskName(t), "."+t.GetId()) }

// taskLink links to the logs of a task. A task of a global service is named after the ID of its node.
func taskLink(t *api.Task) span {
	name := taskName(t)
	if t.GetSlot() == 0 {
		return link(t.GetServiceAnnotations().GetName(), address("logs", "name", t.GetId()))
	}
	return linkTo("logs", name)
}

func (v *view) taskBadge(t *api.Task) span {
	b := badge(taskState(t, v.s.Node(t.GetNodeId())), capitalized(model.StateName(t.GetStatus().GetState())))
	if b.State == Unknown && t.GetStatus().GetState() == api.TaskState_RUNNING {
		b.Text = "Unknown"
	}
	return b
}

// taskReason says why a task is not running, with the nodes that the scheduler rejected.
func taskReason(t *api.Task, e *skepv1.TaskExplanation) cell {
	reason, log := splitLog(e.GetError())
	if exit := t.GetStatus().GetContainer().GetExitCode(); exit != 0 && !strings.Contains(reason, fmt.Sprint(exit)) {
		reason = strings.TrimPrefix(fmt.Sprintf("%s; exit code %d", reason, exit), "; ")
	}
	if reason == "" && t.GetStatus().GetState() < api.TaskState_RUNNING && e.GetMessage() != e.GetState() {
		reason = e.GetMessage()
	}
	out := prose(capitalized(reason))
	for _, r := range e.GetRefusals() {
		lines := planfmt.Shortages(r)
		if len(lines) == 0 {
			lines = []string{phrase.Few(r.GetNodeNames()) + ": " + r.GetReason()}
		}
		for _, l := range lines {
			out = append(out, detail(text(l)))
		}
	}
	if log != "" {
		out = append(out, output(log))
	}
	return out
}

// explainedTasks returns the tasks of an explanation that are wanted, or else those that are not.
func (v *view) explainedTasks(explained *skepv1.ExplainResponse, current bool) []*skepv1.TaskExplanation {
	return slices.DeleteFunc(slices.Clone(explained.GetTasks()), func(e *skepv1.TaskExplanation) bool {
		return wanted(v.s.Task(e.GetTaskId())) != current
	})
}

// tasksCard lists the tasks that a service is meant to have.
func (v *view) tasksCard(explained *skepv1.ExplainResponse, used usage) section {
	list, pager := paged(v, "page", v.explainedTasks(explained, true))
	if len(list) == 0 && len(explained.GetTasks()) > 0 { // all are in the history
		return card("tasks-card", "")
	}
	t := table{
		Columns: []column{{"Task", names}, {"State", status}, {"Node", names}, {Name: "Since"}},
		Empty:   nothing("No tasks", ""), Pager: pager,
	}
	reasons := slices.ContainsFunc(list, func(e *skepv1.TaskExplanation) bool { return len(taskReason(v.s.Task(e.GetTaskId()), e)) > 0 })
	if reasons {
		t.Columns = append(t.Columns, column{"Reason", prosaic})
	} else {
		t.Columns = append(t.Columns, column{"CPU", numeric}, column{"Memory", numeric})
	}
	for _, e := range list {
		task := v.s.Task(e.GetTaskId())
		name := cell{taskLink(task)}
		if workload.IsCanary(task) {
			name = append(name, text(" "), tag("canary"))
		} else if workload.Inactive(task) {
			name = append(name, text(" "), tag("inactive"))
		}
		cells := []cell{name, {v.taskBadge(task)}, {v.nodeLink(task.GetNodeId(), "")}, {ago(e.GetSince().AsTime())}}
		if reasons {
			cells = append(cells, taskReason(task, e))
		} else {
			cells = append(cells, used.task(task.GetId())...)
		}
		t.add(taskName(task), cells...)
	}
	return card("tasks-card", "Tasks", t.block("tasks"))
}

// historyCard lists the tasks of a service that have ended, the newest first.
func (v *view) historyCard(explained *skepv1.ExplainResponse) section {
	list := v.explainedTasks(explained, false)
	if len(list) == 0 {
		return card("past-card", "")
	}
	slices.SortStableFunc(list, func(a, b *skepv1.TaskExplanation) int { return b.GetSince().AsTime().Compare(a.GetSince().AsTime()) })
	t := table{Columns: []column{{"Task", names}, {"State", status}, {"Reason", prosaic}, {"Logs", buttons}}}
	for _, e := range list[:min(len(list), maxPast)] {
		task := v.s.Task(e.GetTaskId())
		var lines cell
		if task.GetNodeId() != "" && task.GetStatus().GetState() >= api.TaskState_RUNNING {
			lines = cell{v.button("lines", "task", task.GetId(), "name", taskName(task))}
		}
		t.add(taskName(task), cell{taskLink(task), detail(v.nodeLink(task.GetNodeId(), ""), text(", "), ago(e.GetSince().AsTime()))},
			cell{v.taskBadge(task)}, taskReason(task, e), lines)
	}
	return card("past-card", "Task history", t.block("past"))
}

// healthCard shows the last result of the health check of a service's tasks, the failing ones first.
func (v *view) healthCard(s *api.Service) section {
	var tasks []*api.Task
	for t := range v.s.TasksByService(s.GetId()) {
		if state := taskState(t, v.s.Node(t.GetNodeId())); wanted(t) && t.GetStatus().GetContainer().GetContainerId() != "" &&
			(state == OK || state == Changing) {
			tasks = append(tasks, t)
		}
	}
	passing := func(t *api.Task) int { // 0 if its node reports a fault
		faults := v.observed.GetReports()[t.GetNodeId()].GetTasks()
		if slices.ContainsFunc(faults, func(f *skepv1.TaskFault) bool { return f.GetTaskId() == t.GetId() }) {
			return 0
		}
		return 1
	}
	slices.SortFunc(tasks, func(a, b *api.Task) int {
		return cmp.Or(cmp.Compare(passing(a), passing(b)), cmp.Compare(a.GetSlot(), b.GetSlot()), cmp.Compare(a.GetId(), b.GetId()))
	})
	tasks = tasks[:min(len(tasks), maxChecked)]
	checks := remote[map[string]*container.Health]{
		Key: "health " + s.GetId(), Every: checksEvery, Wait: briefly,
		Fetch: func(ctx context.Context, c *caller) (map[string]*container.Health, error) {
			return c.healthChecks(ctx, tasks), nil
		},
	}.get(v).Value
	t := table{Columns: []column{{"Task", names}, {"Result", status}, {Name: "Last check"}, {"Output", prosaic}}}
	for _, task := range tasks {
		h := checks[task.GetId()]
		if h == nil || len(h.Log) == 0 {
			continue
		}
		last, result := h.Log[len(h.Log)-1], badge(OK, "Passing")
		if last.ExitCode != 0 {
			result = badge(Warning, fmt.Sprintf("Exit code %d", last.ExitCode))
		}
		printed := cell{dim("No output")}
		if strings.TrimSpace(last.Output) != "" {
			printed = cell{output(last.Output)}
		}
		t.add(taskName(task), cell{taskLink(task)}, cell{result}, cell{ago(last.End)}, printed)
	}
	if len(t.Rows) == 0 {
		return card("checks-card", "")
	}
	return card("checks-card", "Health checks", t.block("checks"))
}

// healthChecks returns the health of the tasks' containers, by task ID. Those that cannot be read are left out: the
// page shows that their node does not respond.
func (c *caller) healthChecks(ctx context.Context, tasks []*api.Task) map[string]*container.Health {
	ctx, cancel := context.WithTimeout(ctx, checksEvery/2)
	defer cancel()
	found := make([]*container.Health, len(tasks))
	var all sync.WaitGroup
	for i, t := range tasks {
		all.Go(func() {
			r, err := c.ContainerInspect(ctx, t.GetStatus().GetContainer().GetContainerId(), client.ContainerInspectOptions{})
			if err == nil && r.Container.State != nil {
				found[i] = r.Container.State.Health
			}
		})
	}
	all.Wait()
	out := map[string]*container.Health{}
	for i, t := range tasks {
		out[t.GetId()] = found[i]
	}
	return out
}
