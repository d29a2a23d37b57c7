package swarmcmd

import (
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func diskCommand(a *cmdutil.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "disk [NODE…]",
		Short: "Show and free the disk space of nodes",
		Long: `Show the size and the free space of the file system of each node's data root, and what uses it. IMAGES
includes their compressed layers, and CONTAINERS their logs. OTHER is the rest of the data root, such as the
swarm's state, its backups, and the old copies of volumes that skep volume ls shows. RECLAIMABLE estimates
what skep disk prune would free. The command fails if no node responds.`,
		Example: `  skep disk
  skep disk prune`,
		Args: cmdutil.Args(0, -1),
		RunE: func(c *cobra.Command, nodes []string) error {
			disks, err := cmdutil.Call(c.Context(), a, cmdutil.With((*skepclient.Client).ListDisks, nodes))
			if err != nil {
				return err
			}
			if err := a.PrintResponse(disks, func() error { return printDisks(a, disks) }); err != nil {
				return err
			}
			if !slices.ContainsFunc(disks, func(d skepclient.NodeDisk) bool { return d.Error == "" }) {
				return errors.New("no node has reported its disk: see `skep status`")
			}
			return nil
		},
	}
	c.AddCommand(diskPruneCommand(a), diskAutoPruneCommand(a))
	return c
}

func diskPruneCommand(a *cmdutil.App) *cobra.Command {
	var damaged bool
	c := &cobra.Command{
		Use:   "prune [NODE…]",
		Short: "Remove unneeded images and the build cache",
		Long: `Remove the build cache from all nodes, or from the named ones, and the images that were pulled, copied
from another node or built by a deployment, or that have no tag.

It keeps each image that a container uses, or that a service or one of its revisions names, so rollbacks
still work. It never removes volumes, logs, or tagged images that you have loaded or built by hand.

With --damaged, it instead removes the damaged files that the named nodes have set aside in a repair.
They may include the file systems of standalone containers, so a node refuses while a container has run
since before that repair. Raft logs and audit logs are kept.`,
		Example: `  skep disk prune
  skep disk prune w1
  skep disk prune --damaged w1`,
		Args: cmdutil.Args(0, -1),
		RunE: func(c *cobra.Command, nodes []string) error {
			prune := (*skepclient.Client).PruneDisks
			if damaged {
				if len(nodes) == 0 {
					return errors.New("--damaged needs the names of nodes: `skep disk` shows which have damaged files")
				}
				prune = (*skepclient.Client).RemoveDamagedFiles
			}
			disks, err := cmdutil.Call(c.Context(), a, cmdutil.With(prune, nodes))
			if err != nil {
				return err
			}
			var failures []error
			for _, d := range disks {
				if d.Error != "" {
					failures = append(failures, fmt.Errorf("not pruned: %s", d.Error))
					continue
				}
				removed := "removed " + phrase.Plural(d.RemovedImages, "image") + ", "
				if damaged {
					removed = ""
				}
				a.Infof("%s: %sfreed about %s, %s free", d.Hostname, removed, cmdutil.ByteSize(d.Freed), cmdutil.ByteSize(d.Free))
				printDamaged(a, d)
			}
			return errors.Join(append(failures, a.PrintResponse(disks, nil))...)
		},
	}
	c.Flags().BoolVar(&damaged, "damaged", false, "remove the damaged files that were set aside, and nothing else")
	return c
}

func diskAutoPruneCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "auto-prune [on|off]",
		Short: "Show or set whether nodes remove images when space is low",
		Long: `Show or set whether nodes that are low on space remove pulled images, the oldest first, until they have
enough. They keep each image that a container uses, or that a service or one of its revisions names, and
all tagged images that no registry has. Each removal is in the node's log.

Nodes also remove images without a tag. They start below both 15 % and 20 GiB of free space, and stop at
25 % or 30 GiB. If space is still low then, they remove the build cache.

It is on unless you turn it off.`,
		Example:   `  skep disk auto-prune on`,
		ValidArgs: []string{"on", "off"},
		Args:      cmdutil.Args(0, 1),
		RunE: func(c *cobra.Command, given []string) error {
			call := (*skepclient.Client).AutoPrune
			if len(given) > 0 {
				if given[0] != "on" && given[0] != "off" {
					return fmt.Errorf("%q is neither on nor off", given[0])
				}
				call = cmdutil.With((*skepclient.Client).SetAutoPrune, &skepv1.AutoPrune{On: given[0] == "on"})
			}
			return cmdutil.Show(c.Context(), a, call, func(setting *skepv1.AutoPrune) error {
				if setting.GetOn() {
					a.Infof("Auto-prune is on: nodes that are low on space remove the images that nothing needs.")
				} else {
					a.Infof("Auto-prune is off: nodes keep their images when space is low.")
				}
				return nil
			})
		},
	}
}

func printDamaged(a *cmdutil.App, d skepclient.NodeDisk) {
	if d.Damaged > 0 {
		a.Infof("%s: %s of damaged files were set aside; `skep disk prune --damaged %[1]s` removes them", d.Hostname, cmdutil.ByteSize(d.Damaged))
	}
}

func printDisks(a *cmdutil.App, disks []skepclient.NodeDisk) error {
	header := []string{"NODE", "SIZE", "FREE", "IMAGES", "BUILD CACHE", "VOLUMES", "CONTAINERS", "OTHER", "RECLAIMABLE"}
	var rows [][]string
	for _, d := range disks {
		row := []string{d.Hostname}
		for _, bytes := range []int64{d.Size, d.Free, d.Images, d.BuildCache, d.Volumes, d.Containers, d.Other, d.Reclaimable} {
			if d.Error != "" {
				row = append(row, "-")
			} else {
				row = append(row, cmdutil.ByteSize(bytes))
			}
		}
		rows = append(rows, row)
	}
	if err := a.Table(header, rows); err != nil {
		return err
	}
	for _, d := range disks {
		if d.Error != "" {
			a.Infof("warning: %s", d.Error)
		}
		printDamaged(a, d)
		if d.VolumeDiskSize > 0 {
			a.Infof("%s: the volumes are on a separate disk of %s, with %s free", d.Hostname, cmdutil.ByteSize(d.VolumeDiskSize),
				cmdutil.ByteSize(d.VolumeDiskFree))
		}
	}
	return nil
}
