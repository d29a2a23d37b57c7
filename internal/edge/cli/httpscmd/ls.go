package httpscmd

import (
	"cmp"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func lsCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "List routes, certificates and grants",
		Long: `List the routes with their ready tasks and certificates, the routes that are not served and why, and the
grants of host names. For the details of one route, run skep explain https://HOST.`,
		Example: `  skep https ls`,
		Args:    cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			return cmdutil.Show(c.Context(), a, (*skepclient.Client).ListRoutes, func(r *skepv1.ListRoutesResponse) error {
				if err := printRoutes(a, r); err != nil {
					return err
				}
				return printGrants(a, r.GetGrants())
			})
		},
	}
}

func printRoutes(a *cmdutil.App, r *skepv1.ListRoutesResponse) error {
	var rows [][]string
	for _, route := range r.GetRoutes() {
		target, ready := cmdutil.RouteTarget(route), fmt.Sprintf("%d/%d", route.GetReady(), route.GetDesired())
		switch {
		case route.GetRedirect() != "":
			ready = "-"
		case route.GetMaintenance():
			ready += " (maintenance)"
		case route.GetFailing():
			ready += " (failing)"
		}
		c, expires := route.GetCertificate(), "-"
		if c.GetNotAfter() != nil {
			expires = c.GetNotAfter().AsTime().Format(time.DateOnly)
		}
		rows = append(rows, []string{route.GetHost() + route.GetPath(), target, ready, c.GetState() + " (" + c.GetSource() + ")", expires})
	}
	switch {
	case !r.GetEnabled():
		a.Infof("HTTPS is not enabled. An admin can run: skep https enable")
	case len(rows) > 0:
		if err := a.Table([]string{"ROUTE", "TARGET", "READY", "CERTIFICATE", "EXPIRES"}, rows); err != nil {
			return err
		}
	case len(r.GetFaults()) == 0:
		a.Infof("No routes. Give a service the label %s=HOST (in compose files under deploy.labels).", routes.Label)
	default:
		a.Infof("No route is served.")
	}
	if len(r.GetFaults()) > 0 {
		a.Infof("\nNot served:")
	}
	for _, text := range r.GetFaults() {
		a.Infof("  %s", text)
	}
	return nil
}

func printGrants(a *cmdutil.App, grants []*skepv1.HostGrant) error {
	if len(grants) == 0 {
		return nil
	}
	var rows [][]string
	for _, g := range grants {
		limit := cmp.Or(g.GetNewPerWeek(), routes.DefaultWeeklyLimit)
		rows = append(rows, []string{g.GetHost(), teams.Describe(g.GetTeam(), g.GetStack()), fmt.Sprint(limit)})
	}
	a.Infof("")
	return a.Table([]string{"HOST", "GRANTED TO", "NEW NAMES A WEEK"}, rows)
}
