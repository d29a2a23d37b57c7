package swarmcmd

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

func diskCommand(a *cmdutil.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "disk [NODE…]",
		Short: "Show and free the disk space of nodes",
		Long: `Show the size and the free space of the file system of each node's data root, and what uses it. CONTAINERS
includes their logs. RECLAIMABLE estimates what skep disk prune would free. skep volume ls shows the
size of each volume, and the old copies that moves and restores have kept, which VOLUMES omits.`,
		Example: `  skep disk
  skep disk prune`,
		Args: cmdutil.Args(0, -1),
		RunE: func(c *cobra.Command, nodes []string) error {
			return cmdutil.Show(c.Context(), a, cmdutil.With((*skepclient.Client).ListDisks, nodes), func(disks []skepclient.NodeDisk) error {
				return printDisks(a, disks)
			})
		},
	}
	c.AddCommand(diskPruneCommand(a))
	return c
}

func diskPruneCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "prune [NODE…]",
		Short: "Remove unneeded images and the build cache",
		Long: `Remove the build cache from all nodes, or from the named ones, and the images that were pulled, copied
from another node or built by a deployment.

It keeps each image that a container uses, or that a service or one of its revisions names, so rollbacks
still work. It never removes volumes, logs, or the images that you have loaded or built by hand.`,
		Example: `  skep disk prune
  skep disk prune w1`,
		Args: cmdutil.Args(0, -1),
		RunE: func(c *cobra.Command, nodes []string) error {
			disks, err := cmdutil.Call(c.Context(), a, cmdutil.With((*skepclient.Client).PruneDisks, nodes))
			if err != nil {
				return err
			}
			var failures []error
			for _, d := range disks {
				if d.Error != "" {
					failures = append(failures, fmt.Errorf("not pruned: %s", d.Error))
					continue
				}
				a.Infof("%s: removed %s, freed about %s, %s free", d.Hostname, planfmt.Plural(d.RemovedImages, "image"),
					cmdutil.ByteSize(d.Freed), cmdutil.ByteSize(d.Free))
			}
			return errors.Join(append(failures, a.PrintResponse(disks, nil))...)
		},
	}
}

func printDisks(a *cmdutil.App, disks []skepclient.NodeDisk) error {
	header := []string{"NODE", "SIZE", "FREE", "IMAGES", "BUILD CACHE", "VOLUMES", "CONTAINERS", "RECLAIMABLE"}
	var rows [][]string
	for _, d := range disks {
		row := []string{d.Hostname}
		for _, bytes := range []int64{d.Size, d.Free, d.Images, d.BuildCache, d.Volumes, d.Containers, d.Reclaimable} {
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
		if d.VolumeDiskSize > 0 {
			a.Infof("%s: the volumes are on a separate disk of %s, with %s free", d.Hostname, cmdutil.ByteSize(d.VolumeDiskSize),
				cmdutil.ByteSize(d.VolumeDiskFree))
		}
	}
	return nil
}
