package swarmcmd

import (
	"errors"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func backupPrune(a *cmdutil.App) *cobra.Command {
	req := new(skepv1.PruneBackupsRequest)
	var yes bool
	c := &cobra.Command{
		Use:   "prune [SERVICE...]",
		Short: "Delete older backups to free a target",
		Long: `Delete the expired backups of some services, or of all, and what failed backups have left. Unlike the expiry
after a backup, this also works on a target that is full. The command lists what it would delete, and asks.

--keep replaces the label skep.backup.keep for this run, and also lets the backups of the last day expire.
These always stay: the newest, the last that has passed a test, those from before a recent migration, and
those with data that has shrunk since.`,
		Example: `  skep backup prune --keep 3d
  skep backup prune shop_db --keep 7d,4w`,
		Args: cmdutil.Args(0, -1),
		RunE: func(c *cobra.Command, given []string) error {
			req.Services, req.DryRun = given, true
			plan, err := cmdutil.Call(c.Context(), a, cmdutil.With((*skepclient.Client).PruneBackups, req))
			if err != nil {
				return err
			}
			if err := printPrunePlan(a, plan); err != nil {
				return err
			}
			if countExpired(plan) > 0 || pruneErrors(plan) != nil { // it is unknown what would expire there
				if err := a.Confirm(yes); err != nil {
					return err
				}
			}
			req.DryRun = false
			done, err := cmdutil.Call(c.Context(), a, cmdutil.With((*skepclient.Client).PruneBackups, req))
			if err != nil {
				return err
			}
			a.Infof("deleted %s", phrase.Plural(countExpired(done), "backup"))
			return errors.Join(a.PrintResponse(done, nil), pruneErrors(done))
		},
	}
	c.Flags().StringVar(&req.Keep, "keep", "", "the backups that stay, as a list such as 24h,7d,4w,6m,2y (default: those of the labels)")
	c.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation")
	return c
}

func printPrunePlan(a *cmdutil.App, plan *skepv1.PruneBackupsResponse) error {
	var rows [][]string
	for _, r := range plan.GetRepositories() {
		deleted, kept := "-", strconv.Itoa(int(r.GetKept()))
		if expired := r.GetExpired(); len(expired) > 0 {
			deleted = fmt.Sprintf("%d, the newest from %s", len(expired), cmdutil.Ago(expired[len(expired)-1].GetTime().AsTime()))
		} else if r.GetError() != "" {
			kept = "unknown"
		}
		rows = append(rows, []string{r.GetTarget(), r.GetPath(), kept, deleted})
	}
	if a.JSON || len(rows) == 0 {
		return nil
	}
	return a.Table([]string{"TARGET", "REPOSITORY", "KEEP", "DELETE"}, rows)
}

func countExpired(list *skepv1.PruneBackupsResponse) (count int) {
	for _, r := range list.GetRepositories() {
		if r.GetError() == "" {
			count += len(r.GetExpired())
		}
	}
	return count
}

func pruneErrors(list *skepv1.PruneBackupsResponse) error {
	var errs []error
	for _, r := range list.GetRepositories() {
		if r.GetError() != "" {
			errs = append(errs, fmt.Errorf("prune %s on target %s: %s", r.GetPath(), r.GetTarget(), r.GetError()))
		}
	}
	return errors.Join(errs...)
}
