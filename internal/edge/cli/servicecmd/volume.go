package servicecmd

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/storage/anonymous"
	"github.com/skep-dev/skep/internal/core/storage/volumes"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func volumeCommand(a *cmdutil.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "volume",
		Short: "Back up, restore, move and list the data of stacks and services",
		Long: `Back up, restore, move and list the data of stacks and services, such as a database or uploads.

The swarm records the home of each local volume, and sends the tasks that mount it there. The record
outlives the services. assign, release and dismiss change only the record: they neither copy nor delete
data. rm deletes a volume on all nodes. grow and adopt are for cluster volumes.

Where a command takes VOLUME, you can also name its replica, as SERVICE or SERVICE.SLOT. All volumes of
a replica are moved, backed up and restored together. Where it takes STACK, it acts on all of its data.`,
		Example: `  # Where is the data?
  skep volume ls

  # Back up a stack, list its backups, and restore all of it, or only its database
  skep volume backup shop
  skep volume backups shop
  skep volume restore shop
  skep volume restore shop_db

  # Move its data to another node
  skep volume move shop --to w2`,
	}
	c.AddCommand(volumeLsCommand(a), volumeAssignCommand(a), volumeReleaseCommand(a), volumeDismissCommand(a), volumeProtectCommand(a))
	c.AddCommand(volumeRemoveCommand(a), volumeFailoverCommand(a), volumeRecoverCommand(a))
	c.AddCommand(volumeGrowCommand(a), volumeAdoptCommand(a))
	c.AddCommand(volumeMoveCommand(a), volumeRevertCommand(a), volumeCancelCommand(a), volumeTargetCommand(a), volumeKeyCommand(a))
	c.AddCommand(volumeBackupCommand(a), volumeTestCommand(a), volumeBackupsCommand(a), volumeRestoreCommand(a), volumeDumpCommand(a))
	return c
}

// lastCopyHelp ends the help of the commands that have the flag of ignoreStandbyFlag.
const lastCopyHelp = `

While a standby is the last reachable copy of the data, the command refuses: use skep volume failover. With
--ignore-standby it proceeds, and that copy is kept for skep volume recover.`

func ignoreStandbyFlag(c *cobra.Command, value *bool) *cobra.Command {
	c.Flags().BoolVar(value, "ignore-standby", false, "proceed although a standby is the last reachable copy of the data")
	return c
}

func volumeAssignCommand(a *cmdutil.App) *cobra.Command {
	var ignoreStandby bool
	return ignoreStandbyFlag(&cobra.Command{
		Use:   "assign SERVICE[.SLOT] NODE",
		Short: "Make a replica use the volumes on a node",
		Long: `Make a replica use the volumes that a node has now. The slot can be left out if there is only one,
or if the replicas share their volumes.

If the replica wrote to the home of a volume, the node becomes the home. The command names the other
replicas that are reassigned with it, and the running writers that keep the former home as a separate copy.
All tasks of a shared volume are reassigned.

Use it to go back to a copy that was left behind, which stops the replica's task on the other node; to
accept a volume that was deleted or replaced; or after you have copied or restored the data yourself.
To have Skep copy the data, use skep volume move.

For a node on which no copy is known, stop the service first. If that node has no volume of
the name, the replica starts with an empty one. skep status names both copies until you dismiss one.` + lastCopyHelp,
		Example: `  skep volume assign shop_db w2
  skep volume assign etcd.3 m1`,
		Args: cmdutil.Args(2, 2),
		RunE: func(c *cobra.Command, given []string) error {
			selector, err := slotSelector(given[0])
			if err != nil {
				return err
			}
			selector.IgnoreStandby = ignoreStandby
			req := &skepv1.AssignVolumesRequest{Selector: selector, Node: given[1]}
			return cmdutil.Show(c.Context(), a, cmdutil.With((*skepclient.Client).AssignVolumes, req),
				func(before *skepv1.SlotVolumesResponse) error {
					printAssignment(a, before, given[1])
					return nil
				})
		},
	}, &ignoreStandby)
}

// printAssignment says who uses the volumes of a node after an assignment, and where the other data is.
func printAssignment(a *cmdutil.App, before *skepv1.SlotVolumesResponse, node string) {
	var slots, left []string
	for _, record := range before.GetSlots() {
		slots = append(slots, volumes.SlotName(record))
		if c := record.GetCurrent(); c != nil && c.GetHostname() != node && c.GetNodeId() != node {
			left = append(left, fmt.Sprintf("What %s wrote before remains on node %s.", volumes.SlotName(record), c.GetHostname()))
		}
		a.Infof("%s now uses the volumes on node %s.", volumes.SlotName(record), node)
	}
	if others := slices.DeleteFunc(before.GetSwitched(), func(slot string) bool { return slices.Contains(slots, slot) }); len(others) > 0 {
		a.Infof("These use them too, and restart there: %s.", strings.Join(others, ", "))
	}
	if separated := before.GetSeparated(); len(separated) > 0 {
		a.Infof("These keep their copy, which is now a separate one: %s.", strings.Join(separated, ", "))
	}
	if len(left) > 0 {
		a.Infof("No data was copied. %s", strings.Join(left, " "))
	}
	printKept(a, before.GetKept())
}

// printKept names the standby copies that a command has ignored.
func printKept(a *cmdutil.App, kept []*skepv1.ListedCopy) {
	for _, c := range kept {
		a.Infof("Node %s keeps the standby copy of %s: `skep status` says how to recover or delete it.", c.GetHostname(), c.GetVolume())
	}
}

func volumeReleaseCommand(a *cmdutil.App) *cobra.Command {
	var ignoreStandby bool
	release := func(api *skepclient.Client, ctx context.Context, selector *skepv1.SlotSelector) (*skepv1.SlotVolumesResponse, error) {
		selector.IgnoreStandby = ignoreStandby
		return api.ReleaseVolumes(ctx, selector)
	}
	c := slotsCommand(a, release, &cobra.Command{
		Use:   "release SERVICE[.SLOT]",
		Short: "Let replicas start on any node, without their data",
		Long: `Let replicas start on any node, without their data. Use it when the data is lost or not needed.
Without a slot, it releases all replicas of the service. It refuses while a replica runs on its data.
All tasks of a shared volume are released together. For a removed service, it deletes the record.` + lastCopyHelp,
		Example: `  skep volume release shop_db`,
	}, func(record *skepv1.SlotVolumes) {
		if c := record.GetCurrent(); c != nil {
			a.Infof("%s is released from node %s. Its next task may start with an empty volume.", volumes.SlotName(record), c.GetHostname())
		} else {
			a.Infof("%s is released. Its next task may start with an empty volume.", volumes.SlotName(record))
		}
	})
	return ignoreStandbyFlag(c, &ignoreStandby)
}

func volumeDismissCommand(a *cmdutil.App) *cobra.Command {
	var fresh bool
	dismiss := func(api *skepclient.Client, ctx context.Context, selector *skepv1.SlotSelector) (*skepv1.SlotVolumesResponse, error) {
		selector.Fresh = fresh
		return api.DismissVolumes(ctx, selector)
	}
	c := slotsCommand(a, dismiss, &cobra.Command{
		Use:   "dismiss SERVICE[.SLOT]",
		Short: "Stop reporting copies that replicas have left behind",
		Long: `Stop reporting copies that replicas have left behind, and keep using the current ones. The data stays
on its node, and skep volume ls lists it as unused.

Status also stops reporting that a replica has started on a new volume, and that the backups of the service
have ended.

For a whole service, it declares the files disposable that end with its tasks. Neither status nor deployments
mention them again.

With --fresh, it does only this: each new image DELETES the files in the service's anonymous volumes, unless
they include a database. Use it if they are a copy of the image's code.

For a migration whose data a restore has replaced, it dismisses the problem, and the next deployment does
not run the migration again.`,
		Example: `  skep volume dismiss shop_cache`,
	}, func(record *skepv1.SlotVolumes) {
		for _, c := range record.GetOthers() {
			a.Infof("%s: dismissed volume %s on node %s.", volumes.SlotName(record), volumes.Names(c), c.GetHostname())
		}
		if len(record.GetOthers()) == 0 {
			a.Infof("%s: its volumes are accepted as they are.", volumes.SlotName(record))
		}
	})
	c.Flags().BoolVar(&fresh, "fresh", false, "let each new image delete the files in the anonymous volumes")
	return c
}

// slotsMethod is a client method that changes a selection of slots.
type slotsMethod = func(*skepclient.Client, context.Context, *skepv1.SlotSelector) (*skepv1.SlotVolumesResponse, error)

// slotsCommand completes a command that changes a selection of slots and reports on each.
func slotsCommand(a *cmdutil.App, change slotsMethod, c *cobra.Command, report func(before *skepv1.SlotVolumes)) *cobra.Command {
	c.Args = cmdutil.Args(1, 1)
	c.RunE = func(c *cobra.Command, given []string) error {
		selector, err := slotSelector(given[0])
		if err != nil {
			return err
		}
		return cmdutil.Show(c.Context(), a, cmdutil.With(change, selector), func(before *skepv1.SlotVolumesResponse) error {
			for _, record := range before.GetSlots() {
				report(record)
			}
			printKept(a, before.GetKept())
			if before.GetDismissedRerun() {
				a.Infof("%s: the next deployment does not run it again.", selector.GetService())
			}
			for _, path := range before.GetDismissedBinds() {
				a.Infof("%s: dismissed the data of %s on other nodes.", selector.GetService(), path)
			}
			for _, path := range before.GetDismissedPaths() {
				if path == anonymous.Layer {
					a.Infof("%s: dismissed the files in the containers' own file systems.", selector.GetService())
				} else {
					a.Infof("%s: dismissed the files in the anonymous volume at %s: new images start without them.", selector.GetService(), path)
				}
			}
			return nil
		})
	}
	return c
}

// slotSelector reads SERVICE[.SLOT].
func slotSelector(text string) (*skepv1.SlotSelector, error) {
	service, slot, hasSlot := strings.Cut(text, ".")
	if !hasSlot {
		return &skepv1.SlotSelector{Service: service}, nil
	}
	number, err := strconv.ParseUint(slot, 10, 32)
	if err != nil {
		return nil, fmt.Errorf("%s: the slot must be a number, as in %s.1: `skep volume ls` lists the slots", text, service)
	}
	return &skepv1.SlotSelector{Service: service, Slot: &number}, nil
}
