package servicecmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/rollback"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

// maxTitleWidth bounds the first column of the list.
const maxTitleWidth = 50

func deploymentsCommand(a *cmdutil.App) *cobra.Command {
	var follow bool
	c := &cobra.Command{
		Use:   "deployments [STACK [DEPLOYMENT]]",
		Short: "List deployments, or show the log of one",
		Long: `List the last twenty deployments of a stack with their results, or the newest one of every stack. These are
the deployments from git, skep deploy and the web UI. The docker client leaves no such record.

With DEPLOYMENT, show its log, including the output of builds. Name it by the beginning of its commit or
ID, or as "last". Only operators of the stack can read logs, errors and warnings.`,
		Example: `  skep deployments shop
  skep deployments shop 3f2a91c

  # Follow the newest deployment, and fail if it fails
  skep deployments shop last --follow`,
		Args: cmdutil.Args(0, 2),
		RunE: func(c *cobra.Command, given []string) error {
			if len(given) == 2 {
				return showDeployment(c.Context(), a, given[0], given[1], follow)
			}
			if follow {
				return errors.New("--follow needs a deployment, as in `skep deployments STACK last --follow`")
			}
			stack := append(given, "")[0]
			return cmdutil.Show(c.Context(), a, cmdutil.With((*skepclient.Client).ListDeployments, stack),
				func(r *skepv1.ListDeploymentsResponse) error { return printDeployments(a, stack, r.GetDeployments()) })
		},
	}
	c.Flags().BoolVarP(&follow, "follow", "f", false, "print the log until the deployment has ended, and fail unless it has succeeded")
	return c
}

func printDeployments(a *cmdutil.App, stack string, list []*skepv1.DeploymentSummary) error {
	switch {
	case len(list) == 0 && stack == "":
		a.Infof("No deployment has been recorded. `skep deploy` and `skep git add` make one.")
		return nil
	case len(list) == 0:
		a.Infof("No deployment of stack %s has been recorded. `skep ls` lists the stacks, and `skep history %[1]s` earlier changes.", stack)
		return nil
	}
	first := 1 // of the columns
	if stack == "" {
		first = 0
	}
	var rows [][]string
	for _, d := range list {
		title, revision := "-", "-"
		if deployments.Title(d) != "" {
			title = cmdutil.Truncate(deployments.Title(d), maxTitleWidth)
		}
		if d.GetRevision() != 0 {
			revision = strconv.FormatUint(d.GetRevision(), 10)
		}
		rows = append(rows, []string{
			d.GetStack(), title, deployments.StateText(d), revision, deployments.By(d), d.GetStarted().AsTime().Local().Format("2006-01-02 15:04"),
			deployments.Took(d, time.Now()).String(), strconv.Itoa(int(d.GetWarningCount())), deployments.ShortID(d),
		}[first:])
	}
	return a.Table([]string{"STACK", "COMMIT", "STATE", "REVISION", "BY", "STARTED", "TOOK", "WARNINGS", "ID"}[first:], rows)
}

func showDeployment(ctx context.Context, a *cmdutil.App, stack, name string, follow bool) error {
	docker, err := a.Manager(ctx)
	if err != nil {
		return err
	}
	api := skepclient.New(docker)
	list, err := api.ListDeployments(ctx, stack)
	if err != nil {
		return err
	}
	d := deployments.Select(list.GetDeployments(), name)
	if d == nil {
		return fmt.Errorf("stack %s has no deployment %q: `skep deployments %[1]s` lists the last %[3]d", stack, name, deployments.KeptSummaries)
	}
	out := a.Out
	if a.JSON {
		out = io.Discard
	}
	log := deploy.NewLogReader(api, stack, d.GetId(), out)
	read := log.Next
	if follow {
		read = log.Follow
	}
	if err := read(ctx); err != nil {
		return err
	}
	if a.JSON {
		whole := &skepv1.GetDeploymentLogRequest{Stack: stack, Id: d.GetId()}
		err = cmdutil.Show(ctx, a, cmdutil.With((*skepclient.Client).DeploymentLog, whole), nil)
	} else {
		printOutcome(a, log)
	}
	if err == nil && follow && log.Summary.GetState() != deployments.Deployed {
		return cmdutil.ExitError{Code: 1}
	}
	return err
}

// printOutcome prints what follows the log of a deployment.
func printOutcome(a *cmdutil.App, log *deploy.LogReader) {
	d := log.Summary
	if log.Missing != "" {
		a.Infof("%s", log.Missing)
		for _, text := range d.GetWarnings() {
			a.Infof("warning: %s", text)
		}
	}
	if !log.HasShownError() {
		a.Infof("%s", d.GetError())
	}
	a.Infof("\n%s", deployments.Headline(d, time.Now()))
	for _, b := range d.GetBackups() {
		a.Infof("before it: %s", rollback.BackupText(b, time.Now()))
	}
	printRunbook(a, d.GetRunbook())
}

// printRunbook prints the steps to the data from before a migration, if there are any.
func printRunbook(a *cmdutil.App, w *skepv1.Runbook) {
	if w != nil {
		a.Infof("\n%s", deployments.RunbookText(w))
	}
}
