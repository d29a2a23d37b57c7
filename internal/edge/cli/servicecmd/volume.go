package servicecmd

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/volumes"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func volumeCommand(a *cmdutil.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "volume",
		Short: "Show and change which node holds the data of a service",
		Long: `Show and change which node holds the data of a service.

The swarm records the node of each replica's local volumes, by service name and slot, and sends the
replica's tasks there. The record outlives the service. These commands change only the record: they
neither copy nor delete data. docker volume manages the volumes of one node.`,
		Example: `  # Where is the data?
  skep volume ls

  # The data of shop_db is now on node w2
  skep volume assign shop_db w2`,
	}
	c.AddCommand(volumeLsCommand(a), volumeAssignCommand(a), volumeReleaseCommand(a), volumeDismissCommand(a))
	c.AddCommand(volumeGrowCommand(a), volumeAdoptCommand(a))
	return c
}

func volumeLsCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "ls [SERVICE]",
		Short: "List the nodes that hold the data of services",
		Long: `List the nodes that hold the data of services, also of removed ones. A slot has one current copy, and
may have copies that it left behind on other nodes.`,
		Example: `  skep volume ls shop_db`,
		Args:    cmdutil.Args(0, 1),
		RunE: func(c *cobra.Command, given []string) error {
			return cmdutil.Show(c.Context(), a, cmdutil.With((*skepclient.Client).ListVolumes, strings.Join(given, "")),
				func(r *skepv1.SlotVolumesResponse) error {
					return printVolumes(a, r.GetSlots())
				})
		},
	}
}

func printVolumes(a *cmdutil.App, list []*skepv1.SlotVolumes) error {
	if len(list) == 0 {
		a.Infof("No service has started with a local volume.")
		return nil
	}
	var rows [][]string
	for _, record := range list {
		add := func(c *skepv1.VolumeCopy, state string) {
			rows = append(rows, []string{volumes.SlotName(record), cmdutil.OrDash(volumes.Names(c)), cmdutil.OrDash(c.GetHostname()), state})
		}
		switch c := record.GetCurrent(); {
		case c == nil:
			add(c, "released")
		case c.GetLost():
			add(c, "deleted or replaced")
		case record.GetStay():
			add(c, "current, skep.stay")
		default:
			add(c, "current")
		}
		for _, c := range record.GetOthers() {
			if c.GetLost() {
				add(c, "found deleted "+cmdutil.Ago(c.GetLeftAt().AsTime()))
			} else {
				add(c, "left behind "+cmdutil.Ago(c.GetLeftAt().AsTime()))
			}
		}
	}
	return a.Table([]string{"SLOT", "VOLUMES", "NODE", "STATE"}, rows)
}

func volumeAssignCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "assign SERVICE[.SLOT] NODE",
		Short: "Make a replica use the volumes on a node",
		Long: `Make a replica use the volumes that a node has now. The slot can be left out if there is only one.

Use it to return to a copy that was left behind, which stops the replica's task on the other node; to
accept a volume that was deleted or replaced; or after you have copied or restored the data yourself.

For a node on which the replica has never run, stop the service first. If that node has no volume of
the name, the replica starts with an empty one. skep status names both copies until you dismiss one.`,
		Example: `  skep volume assign shop_db w2
  skep volume assign etcd.3 m1`,
		Args: cmdutil.Args(2, 2),
		RunE: func(c *cobra.Command, given []string) error {
			selector, err := slotSelector(given[0])
			if err != nil {
				return err
			}
			req := &skepv1.AssignVolumesRequest{Selector: selector, Node: given[1]}
			return cmdutil.Show(c.Context(), a, cmdutil.With((*skepclient.Client).AssignVolumes, req),
				func(before *skepv1.SlotVolumesResponse) error {
					for _, record := range before.GetSlots() {
						a.Infof("%s now uses the volumes on node %s.", volumes.SlotName(record), given[1])
						if c := record.GetCurrent(); c != nil && c.GetHostname() != given[1] && c.GetNodeId() != given[1] {
							a.Infof("No data was copied. What it wrote before remains on node %s.", c.GetHostname())
						}
					}
					return nil
				})
		},
	}
}

func volumeReleaseCommand(a *cmdutil.App) *cobra.Command {
	return slotsCommand(a, (*skepclient.Client).ReleaseVolumes, &cobra.Command{
		Use:   "release SERVICE[.SLOT]",
		Short: "Let replicas start on any node, without their data",
		Long: `Let replicas start on any node, without their data. Use it when the data is lost or not needed.
Without a slot, it releases all replicas of the service. It refuses while a replica runs on its data.
For a removed service, it deletes the record.`,
		Example: `  skep volume release shop_db`,
	}, func(record *skepv1.SlotVolumes) {
		if c := record.GetCurrent(); c != nil {
			a.Infof("%s is released from node %s. Its next task may start with an empty volume.", volumes.SlotName(record), c.GetHostname())
		} else {
			a.Infof("%s was released already.", volumes.SlotName(record))
		}
	})
}

func volumeDismissCommand(a *cmdutil.App) *cobra.Command {
	return slotsCommand(a, (*skepclient.Client).DismissVolumes, &cobra.Command{
		Use:   "dismiss SERVICE[.SLOT]",
		Short: "Stop reporting copies that replicas have left behind",
		Long: `Stop reporting copies that replicas have left behind, and keep using the current ones. The data stays
on its node: remove it there with docker volume rm.`,
		Example: `  skep volume dismiss shop_cache`,
	}, func(record *skepv1.SlotVolumes) {
		for _, c := range record.GetOthers() {
			a.Infof("%s: dismissed volume %s on node %s.", volumes.SlotName(record), volumes.Names(c), c.GetHostname())
		}
		if len(record.GetOthers()) == 0 {
			a.Infof("%s has left no copy behind.", volumes.SlotName(record))
		}
	})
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
