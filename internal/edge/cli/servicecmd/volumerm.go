package servicecmd

import (
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func volumeRemoveCommand(a *cmdutil.App) *cobra.Command {
	var yes, plan bool
	var only copySelection
	c := &cobra.Command{
		Use:   "rm VOLUME...",
		Short: "Delete volumes on all nodes",
		Long: `Delete local volumes and their data on all nodes. It lists the copies, and asks first. A service that
mounts the volume later starts with an empty one, on any node. Backups are kept.

It refuses a volume that a service mounts, even a stopped one, and one that has a copy on a node that is
down. The containers of ended tasks that mounted the volume are removed with it.

With --node, it deletes only the copy on that node, which skep volume ls must show as unused. Services
can keep running on their own copies.

With --standby, it deletes only the standby that was kept as the last copy of the volume's earlier data, with
all volumes in that. If a volume has several, name one by its ID.`,
		Example: `  # Wipe a database
  skep rm --service shop_db
  skep volume rm shop_data

  skep volume rm --yes staging_data staging_uploads

  # Delete a copy that is in the way of a move
  skep volume rm --node w2 shop_uploads`,
		Args: cmdutil.Args(1, -1),
		RunE: func(c *cobra.Command, names []string) error {
			all, err := removeVolumes(c.Context(), a, names, only, true)
			if err != nil {
				return err
			}
			if !a.JSON {
				if err := printRemoval(a, all); err != nil {
					return err
				}
			}
			if !plan {
				if err := a.Confirm(yes); err != nil {
					return err
				}
				all, err = removeVolumes(c.Context(), a, names, only, false)
				if err != nil {
					return err
				}
			}
			return a.PrintResponse(all, nil)
		},
	}
	c.Flags().BoolVarP(&yes, "yes", "y", false, "do not prompt for confirmation")
	c.Flags().BoolVar(&plan, "plan", false, "show what would be deleted, and change nothing")
	c.Flags().StringVar(&only.node, "node", "", "delete only the unused copy on this node")
	c.Flags().BoolVar(&only.standby, "standby", false, "delete only the kept standby copy")
	c.MarkFlagsMutuallyExclusive("node", "standby")
	return c
}

// copySelection limits a removal to some copies of a volume. The zero value selects all.
type copySelection struct {
	node    string
	standby bool
}

func (s copySelection) request(name string, dryRun bool) cmdutil.Request[*skepv1.RemoveVolumeResponse] {
	if s.standby {
		return cmdutil.With((*skepclient.Client).RemoveStandby, &skepv1.KeptStandbySelector{Name: name, DryRun: dryRun})
	}
	return cmdutil.With((*skepclient.Client).RemoveVolume, &skepv1.RemoveVolumeRequest{Name: name, Node: s.node, DryRun: dryRun})
}

// removeVolumes deletes volumes in turn, or only checks that it could, and returns the sum of the responses.
func removeVolumes(
	ctx context.Context, a *cmdutil.App, names []string, only copySelection, dryRun bool,
) (*skepv1.RemoveVolumeResponse, error) {
	d, err := a.Manager(ctx)
	if err != nil {
		return nil, err
	}
	all, seen := new(skepv1.RemoveVolumeResponse), map[string]bool{}
	for _, name := range names {
		if seen[name] {
			continue
		}
		seen[name] = true
		resp, err := cmdutil.Send(ctx, d, only.request(name, dryRun))
		if err != nil {
			return nil, err
		}
		all.Copies, all.BackedUp = append(all.Copies, resp.GetCopies()...), append(all.BackedUp, resp.GetBackedUp()...)
		all.Warnings = append(all.Warnings, resp.GetWarnings()...)
		switch node := only.node; {
		case dryRun:
		case only.standby:
			a.Infof("removed the standby copy of %s", resp.GetCopies()[0].GetName())
		case node != "" && len(resp.GetCopies()) == 0:
			a.Infof("removed the record of volume %s on node %s", name, node)
		case node != "":
			a.Infof("removed the copy of volume %s on node %s", name, node)
		default:
			a.Infof("removed volume %s", name)
		}
	}
	return all, nil
}

func printRemoval(a *cmdutil.App, r *skepv1.RemoveVolumeResponse) error {
	var rows [][]string
	for _, v := range r.GetCopies() {
		written := "-"
		if v.GetWrittenAt() != nil {
			written = cmdutil.Ago(v.GetWrittenAt().AsTime())
		}
		rows = append(rows, []string{v.GetName(), v.GetHostname(), cmdutil.ByteSize(v.GetBytes()), written})
	}
	if len(rows) == 0 {
		a.Infof("No node of the swarm has a copy to delete, so only the record will be deleted.")
	} else {
		a.Infof("These copies will be deleted:")
		if err := a.Table([]string{"VOLUME", "NODE", "SIZE", "LAST WRITTEN"}, rows); err != nil {
			return err
		}
	}
	if slots := r.GetBackedUp(); len(slots) > 0 {
		a.Infof("The backups of %s are kept.", strings.Join(slots, ", "))
	}
	for _, warning := range r.GetWarnings() {
		a.Infof("warning: %s", warning)
	}
	return nil
}
