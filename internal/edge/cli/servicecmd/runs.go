package servicecmd

import (
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/task/jobs"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func runsCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "runs SERVICE [NUMBER]",
		Short: "List the runs of a scheduled job, or print the logs of one",
		Long: `List the last ten runs of a scheduled job with their results, and when the next one is due. Given the number
of a run, print its logs. The swarm keeps the logs of the newest run, the last success and the last failure.`,
		Example: `  skep runs shop_report
  skep runs shop_report 41`,
		Args: cmdutil.Args(1, 2),
		RunE: func(c *cobra.Command, given []string) error {
			list := cmdutil.With((*skepclient.Client).ListRuns, given[0])
			if len(given) == 1 {
				return cmdutil.Show(c.Context(), a, list, func(resp *skepv1.ListRunsResponse) error { return printRuns(a, resp) })
			}
			resp, err := cmdutil.Call(c.Context(), a, list)
			if err != nil {
				return err
			}
			return printRunLogs(c.Context(), a, given[0], given[1], resp.GetRuns())
		},
	}
}

// startedTasks returns the IDs of the tasks of a run that have logs.
func startedTasks(run *skepv1.JobRun) []string {
	var ids []string
	for _, t := range run.GetTasks() {
		if t.GetStarted() {
			ids = append(ids, t.GetId())
		}
	}
	return ids
}

func printRuns(a *cmdutil.App, resp *skepv1.ListRunsResponse) error {
	var rows [][]string
	for _, run := range resp.GetRuns() {
		by, took, logs := cmdutil.OrDash(model.CallerName(run.GetRequestedBy())), "-", "-"
		if run.GetDue() != nil {
			by = "schedule"
		}
		if run.GetEnded() != nil {
			took = jobs.Duration(run).String()
		}
		if len(startedTasks(run)) > 0 {
			logs = "kept"
		}
		rows = append(rows, []string{
			strconv.FormatUint(run.GetNumber(), 10), cmdutil.Ago(run.GetStarted().AsTime()), by, took, jobs.StateName(run), logs,
			cmdutil.OrDash(run.GetReason()),
		})
	}
	if len(rows) == 0 {
		a.Infof("no run yet")
	} else if err := a.Table([]string{"RUN", "STARTED", "BY", "TOOK", "RESULT", "LOGS", "REASON"}, rows); err != nil {
		return err
	}
	if resp.GetQueued() {
		a.Infof("one run waits to start")
	}
	if outlook := jobs.Outlook(&skepv1.JobRecord{Paused: resp.GetPaused(), Next: resp.GetNext()}); outlook != "" {
		a.Infof("%s", outlook)
	}
	return nil
}

func printRunLogs(ctx context.Context, a *cmdutil.App, service, number string, list []*skepv1.JobRun) error {
	i := slices.IndexFunc(list, func(run *skepv1.JobRun) bool { return strconv.FormatUint(run.GetNumber(), 10) == number })
	if i < 0 {
		return fmt.Errorf("job %s has no run %s: `skep runs %[1]s` lists its runs", service, number)
	}
	tasks := startedTasks(list[i])
	if len(tasks) == 0 {
		return fmt.Errorf("run %s of job %s has no logs: no task has started, or they are no longer kept", number, service)
	}
	d, err := a.Manager(ctx)
	if err != nil {
		return err
	}
	return printLogs(ctx, a, d, skepclient.LogsOptions{Of: tasks, Tail: "all"}, new(logsFlags))
}
