package servicecmd

import (
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func loadCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "load FILE…",
		Short: "Load images from archives onto this node",
		Long: `Load images from archives that docker save wrote, or from OCI archives, onto the node that the
command talks to. The file name - stands for standard input. Other nodes copy the images when
their tasks need them, unless the swarm has Docker Engines.`,
		Example: `  skep load images.tar
  docker save shop:1 | ssh node2 skep load -`,
		Args: cmdutil.Args(1, -1),
		RunE: func(c *cobra.Command, given []string) error {
			d, err := a.Connect()
			if err != nil {
				return err
			}
			for _, file := range given {
				if err := a.LoadImages(c.Context(), d, file); err != nil {
					return err
				}
			}
			return nil
		},
	}
}
