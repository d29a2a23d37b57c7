package httpscmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/https/maintenance"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// MaintenanceCommand returns `skep maintenance`.
func MaintenanceCommand(a *cmdutil.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "maintenance",
		Short: "Show a maintenance page in place of a stack's sites",
		Long: `Make the HTTPS routes of a stack respond with status 503 and a page, while you upgrade or restore it.
That lasts until you switch it off. skep status lists the stacks that are in maintenance.`,
		Example: `  skep maintenance on shop
  skep maintenance off shop`,
	}
	c.AddCommand(maintenanceOnCommand(a), maintenanceOffCommand(a))
	return c
}

func maintenanceOnCommand(a *cmdutil.App) *cobra.Command {
	var file string
	req := &skepv1.SetMaintenanceRequest{On: true}
	c := &cobra.Command{
		Use:   "on STACK",
		Short: "Begin the maintenance of a stack",
		Long: `Make the HTTPS routes of a stack respond with status 503 and a page. The command returns when all nodes do.
That lasts until skep maintenance off, also across deployments, rollbacks and restarts.

The services and their schedules keep running, and published ports stay open.

The page is one HTML or text file of at most 512 KiB. Embed its styles and images, because every path gets
the page. Repeating the command replaces the page and the allowed clients.`,
		Example: `  skep maintenance on shop
  skep maintenance on shop --page maintenance.html --allow 203.0.113.0/24`,
		Args: cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			req.Stack = given[0]
			if c.Flags().Changed("page") {
				page, err := readPage(file)
				if err != nil {
					return fmt.Errorf("--page %s: %w", file, err)
				}
				req.Page = page
			}
			return setMaintenance(c.Context(), a, req)
		},
	}
	c.Flags().StringVar(&file, "page", "", "respond with this `FILE` in place of the default page")
	c.Flags().StringSliceVar(&req.Allow, "allow", nil, "let clients from this address or `CIDR` range use the sites (repeatable)")
	return c
}

func maintenanceOffCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:     "off STACK",
		Short:   "End the maintenance of a stack",
		Long:    `Make the HTTPS routes of a stack serve its sites again. The command returns when all nodes do.`,
		Example: `  skep maintenance off shop`,
		Args:    cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			return setMaintenance(c.Context(), a, &skepv1.SetMaintenanceRequest{Stack: given[0]})
		},
	}
}

// readPage returns a file that routers can serve.
func readPage(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, errors.Unwrap(err) // the caller names the file
	}
	page, err := io.ReadAll(io.LimitReader(f, maintenance.MaxPageBytes+1))
	if err := errors.Join(err, f.Close()); err != nil {
		return nil, err
	}
	return page, maintenance.CheckPage(page)
}

func setMaintenance(ctx context.Context, a *cmdutil.App, req *skepv1.SetMaintenanceRequest) error {
	if _, err := a.Manager(ctx); err != nil {
		return err
	}
	resp, err := cmdutil.Call(ctx, a, cmdutil.With((*skepclient.Client).SetMaintenance, req))
	if err != nil {
		return cmdutil.IfInterrupted(ctx, err, "The change may have been made. Repeat the command to be sure.")
	}
	err = a.PrintResponse(resp, func() error {
		printMaintenance(a, req.GetStack(), resp)
		return nil
	})
	if err != nil {
		return err
	}
	return maintenance.Unconfirmed(resp)
}

func printMaintenance(a *cmdutil.App, stack string, resp *skepv1.SetMaintenanceResponse) {
	switch m := resp.GetMaintenance(); {
	case m != nil:
		page := "the default page"
		if m.GetPageType() != "" {
			page = "your page"
		}
		a.Infof("Stack %s is in maintenance until you run: skep maintenance off %[1]s", stack)
		for _, url := range resp.GetUrls() {
			a.Infof("  %s responds with 503 and %s", url, page)
		}
		if len(m.GetAllow()) > 0 {
			a.Infof("Clients from %s still reach the sites.", strings.Join(m.GetAllow(), ", "))
		}
		if len(resp.GetOpenPorts()) > 0 {
			a.Infof("These published ports stay open: %s", strings.Join(resp.GetOpenPorts(), ", "))
		}
	case resp.GetChanged():
		a.Infof("Stack %s is no longer in maintenance.", stack)
	default:
		a.Infof("Stack %s is not in maintenance.", stack)
	}
	for _, text := range resp.GetWarnings() {
		a.Warn(text)
	}
}
