package swarmcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// This file has the parts of `skep backup` that concern the data of all services.

// dataBackup is one backup that `skep backup now` has made.
type dataBackup struct {
	// Repository is its path below the target.
	Repository string `json:"repository"`
	Target     string `json:"target"`
	Snapshot   string `json:"snapshot"`
	// Places are its volumes and directories; none for a dump.
	Places []string `json:"places"`
	Bytes  uint64   `json:"bytes"`
}

// storeData backs up all data that is covered, and names the rest. With all, no data may lack a target.
func (b *extraBackups) storeData(ctx context.Context, a *cmdutil.App, all bool) error {
	asked, err := cmdutil.Call(ctx, a, (*skepclient.Client).RequestAllBackups)
	if err != nil {
		return fmt.Errorf("request the backups of the data: %w", err)
	}
	var errs []error
	for _, text := range asked.GetErrors() {
		errs = append(errs, errors.New(text))
	}
	err = awaitData(ctx, a, asked.GetRequested(), func(status *skepv1.BackupStatus, r *skepv1.BackupResult) {
		name, places := volumes.SlotName(status.GetSlot()), slices.Concat(r.GetVolumes(), r.GetDirectories())
		if r.GetError() != "" {
			errs = append(errs, fmt.Errorf("the backup of %s failed: %s", name, r.GetError()))
		} else if !backups.StoredNothing(r) {
			b.Data = append(b.Data, dataBackup{backups.SeriesOf(status).Path(), status.GetTarget(), r.GetSnapshot(), places, r.GetBytes()})
			a.Infof("stored backup %.8s of %s, %s: %s", r.GetSnapshot(), name, cmdutil.ByteSize(int64(r.GetBytes())),
				cmp.Or(strings.Join(places, ", "), "a dump"))
		}
		if r.GetWarning() != "" {
			a.Infof("warning: the backup of %s succeeded, but %s", name, r.GetWarning())
		}
	})
	if err != nil {
		return cmdutil.Unfinished(err, "the backups continue: `skep volume ls` shows their results")
	}
	list, err := cmdutil.Call(ctx, a, cmdutil.With((*skepclient.Client).ListPlaces, false))
	var others []*skepv1.Place
	for _, p := range list.GetPlaces() {
		if p.GetProblem() {
			errs = append(errs, errors.New(backups.DescribeProblem(p)))
		} else {
			others = append(others, p)
		}
	}
	a.NoteUncovered(others)
	if all && slices.ContainsFunc(others, backups.LacksTarget) {
		errs = append(errs, errors.New("some data has no backup, because no target has --all: add one with `skep volume target add --all`"))
	}
	return errors.Join(append(errs, err)...)
}

// awaitData calls ended with the result of each requested backup.
func awaitData(
	ctx context.Context, a *cmdutil.App, pending []*skepv1.BackupStatus, ended func(*skepv1.BackupStatus, *skepv1.BackupResult),
) error {
	return cmdutil.Poll(ctx, a, (*skepclient.Client).ListBackupStatus, func(list *skepv1.ListBackupStatusResponse) bool {
		pending = slices.DeleteFunc(pending, func(asked *skepv1.BackupStatus) bool {
			result, _ := backups.ResultOf(list.GetSlots(), asked, false)
			if result != nil {
				ended(asked, result)
			}
			return result != nil
		})
		return len(pending) == 0
	})
}

func backupDismiss(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "dismiss",
		Short: "Accept that some data has no backup",
		Long: `Accept that the volumes and directories which are not covered now have no backup. skep status no longer
reports them, and skep backup now does not fail for them. Data that is added later is reported again.`,
		Example: `  skep backup dismiss`,
		Args:    cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			return cmdutil.Show(c.Context(), a, (*skepclient.Client).DismissPlaces, func(list *skepv1.PlaceList) error {
				for _, p := range list.GetPlaces() {
					if p.GetProblem() {
						a.Infof("warning: this needs a label: %s", backups.Describe(p))
					} else {
						a.Infof("%s of service %s stays without a backup", backups.Title(p), p.GetService())
					}
				}
				if len(list.GetPlaces()) == 0 {
					a.Infof("All data is covered or excluded.")
				}
				return nil
			})
		},
	}
}

func backupRm(a *cmdutil.App) *cobra.Command {
	var yes, onlyStacks, onlyServices bool
	c := &cobra.Command{
		Use:   "rm STACK|SERVICE...",
		Short: "Delete the backups of removed stacks and services",
		Long: `Delete the backups of stacks and services that were removed. These never expire, and skep status names them
after 30 days. For a service that exists, delete the series that have ended, as after you have excluded its
data or replaced its dump. The command lists them, and asks for confirmation.`,
		Example: `  skep backup rm staging
  skep backup rm shop_db`,
		Args: cmdutil.Args(1, -1),
		RunE: func(c *cobra.Command, given []string) (err error) {
			if !onlyServices {
				given, err = backedUpServices(c.Context(), a, given, onlyStacks)
				if err != nil {
					return err
				}
			}
			all := new(skepv1.ListBackupStatusResponse)
			for _, service := range given {
				req := &skepv1.DeleteBackupsRequest{Service: service, DryRun: true}
				list, err := cmdutil.Call(c.Context(), a, cmdutil.With((*skepclient.Client).DeleteBackups, req))
				if err != nil {
					return err
				}
				all.Slots = append(all.Slots, list.GetSlots()...)
			}
			for _, status := range all.GetSlots() {
				a.Infof("delete all backups in %s on target %s; the last has %s, and was made %s", backups.SeriesOf(status).Path(),
					status.GetTarget(), cmdutil.ByteSize(int64(status.GetGood().GetBytes())), cmdutil.Ago(status.GetGood().GetStartedAt().AsTime()))
			}
			if err := a.Confirm(yes); err != nil {
				return err
			}
			for _, service := range given {
				req := &skepv1.DeleteBackupsRequest{Service: service}
				if _, err := cmdutil.Call(c.Context(), a, cmdutil.With((*skepclient.Client).DeleteBackups, req)); err != nil {
					return err
				}
				a.Infof("deleted the backups of %s", service)
			}
			return a.PrintResponse(all, nil)
		},
	}
	c.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask for confirmation")
	c.Flags().BoolVar(&onlyStacks, "stack", false, "the names mean stacks, although services have them too")
	c.Flags().BoolVar(&onlyServices, "service", false, "the names mean services, although stacks have them too")
	c.MarkFlagsMutuallyExclusive("stack", "service")
	return c
}

// backedUpServices replaces each stack among some names by its services that have backups.
func backedUpServices(ctx context.Context, a *cmdutil.App, names []string, onlyStacks bool) (services []string, _ error) {
	list, err := cmdutil.Call(ctx, a, (*skepclient.Client).ListBackupStatus)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		var members []string
		isService := false
		for _, status := range list.GetSlots() {
			service := status.GetSlot().GetService()
			isService = isService || strings.EqualFold(service, name)
			if status.GetGood() != nil && status.GetStack() != "" && stackname.Same(status.GetStack(), name) {
				members = append(members, service)
			}
		}
		switch {
		case len(members) == 0 && onlyStacks:
			return nil, fmt.Errorf("the swarm knows no backups of a stack named %s: name its services instead, without --stack", name)
		case len(members) == 0:
			services = append(services, name)
		case isService && !onlyStacks:
			return nil, fmt.Errorf("a stack and a service named %s both have backups: add --stack or --service", name)
		default:
			services = append(services, members...)
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(services))), nil
}
