package policycmd

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func defaultsCommand(a *cmdutil.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "defaults",
		Short: "Manage default security options for services",
		Long: `Set default security options for the containers of services. A new swarm has no defaults, so
services run as they do on Docker:

  no-new-privileges  processes cannot gain privileges, e.g. through sudo
  read-only          the root file system is read-only; /tmp, /run and /var/tmp are writable and in memory
  cap-drop=ALL       root in the container has no capabilities; cap-drop=NET_RAW,MKNOD drops only some
  userns             each task has its own user namespace: root in the container is not root on the node

Defaults apply to new tasks; running tasks are not affected. Start with --plan, which lists the
services that would change.

A service's own settings, such as cap_add in its compose file, take precedence. The label
skep.no-default=read-only exempts a service from a default; only admins can set the label while that
default is in effect.`,
		Example: `  # Which services would this change?
  skep defaults set no-new-privileges read-only cap-drop=ALL --plan

  # Set it for one stack, then for all
  skep defaults set no-new-privileges read-only --stack shop
  skep defaults set no-new-privileges`,
	}
	c.AddCommand(defaultsLsCommand(a), defaultsSetCommand(a), defaultsRmCommand(a))
	return c
}

func defaultsLsCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:     "ls",
		Short:   "List the defaults and the services that are exempt",
		Long:    `List the defaults, the services they affect, and how many of their tasks predate them.`,
		Example: `  skep defaults ls`,
		Args:    cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			return cmdutil.Show(c.Context(), a, (*skepclient.Client).ListDefaults, func(r *skepv1.ListDefaultsResponse) error {
				return printDefaults(a, r)
			})
		},
	}
}

func defaultsSetCommand(a *cmdutil.App) *cobra.Command {
	req := new(skepv1.ChangeDefaultsRequest)
	c := &cobra.Command{
		Use:   "set DEFAULT...",
		Short: "Set defaults",
		Long: `Set defaults for the whole swarm, or for one team or stack, whose services then get both sets.
Defaults apply to new tasks; running tasks are not affected.`,
		Example:           `  skep defaults set no-new-privileges read-only --plan`,
		Args:              cmdutil.Args(1, -1),
		ValidArgsFunction: completeDefaults,
		RunE: func(c *cobra.Command, given []string) error {
			req.Set = given
			return changeDefaults(a, c, req)
		},
	}
	cmdutil.RuleFlags{Team: &req.Team, Stack: &req.Stack, Warn: &req.Warn, DryRun: &req.DryRun}.Add(c)
	return c
}

func defaultsRmCommand(a *cmdutil.App) *cobra.Command {
	req := new(skepv1.ChangeDefaultsRequest)
	c := &cobra.Command{
		Use:               "rm NAME...",
		Short:             "Remove defaults",
		Long:              `Remove defaults by name, or specify all to remove every one. Running tasks are not affected.`,
		Example:           `  skep defaults rm read-only --stack shop`,
		Args:              cmdutil.Args(1, -1),
		ValidArgsFunction: completeDefaults,
		RunE: func(c *cobra.Command, given []string) error {
			for _, name := range given {
				name, _, _ = strings.Cut(name, "=") // as it was set
				req.Remove = append(req.Remove, name)
			}
			return changeDefaults(a, c, req)
		},
	}
	cmdutil.RuleFlags{Team: &req.Team, Stack: &req.Stack, DryRun: &req.DryRun}.Add(c)
	return c
}

func completeDefaults(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	return []string{
		cobra.CompletionWithDesc(containeropt.DefaultNoNewPrivileges, "no program gets more rights than the one that started it"),
		cobra.CompletionWithDesc(containeropt.DefaultReadOnly, "the root file system is read-only"),
		cobra.CompletionWithDesc(containeropt.DefaultCapDrop+"=ALL", "root in the container has no capabilities"),
		cobra.CompletionWithDesc(containeropt.DefaultUserNS, "root in the container is not root on the node"),
	}, cobra.ShellCompDirectiveNoFileComp
}

func changeDefaults(a *cmdutil.App, c *cobra.Command, req *skepv1.ChangeDefaultsRequest) error {
	return cmdutil.Show(c.Context(), a, cmdutil.With((*skepclient.Client).ChangeDefaults, req), func(r *skepv1.ListDefaultsResponse) error {
		if !req.GetDryRun() {
			return printDefaults(a, r)
		}
		if len(r.GetServices()) == 0 {
			a.Infof("No service would change. Services that are created later get the defaults.")
			return nil
		}
		var rows [][]string
		for _, s := range r.GetServices() {
			gets := strings.Join(s.GetGets(), ", ")
			if gets == "" {
				gets = "nothing by default"
			}
			rows = append(rows, []string{s.GetName(), gets})
		}
		if err := a.Table([]string{"SERVICE", "ITS NEXT TASKS WOULD GET"}, rows); err != nil {
			return err
		}
		a.Infof("\nNothing was changed.")
		return nil
	})
}

func printDefaults(a *cmdutil.App, r *skepv1.ListDefaultsResponse) error {
	if len(r.GetDefaults()) == 0 {
		a.Infof("No defaults: services run as Docker runs them. To see what a default would change, run:")
		a.Infof("  skep defaults set no-new-privileges --plan")
		return nil
	}
	var rows [][]string
	for _, d := range r.GetDefaults() {
		values := strings.Join(d.GetValues(), ", ") + cmdutil.WarnOnly(d.GetWarn())
		rows = append(rows, []string{teams.Describe(d.GetTeam(), d.GetStack()), values})
	}
	if err := a.Table([]string{"FOR", "DEFAULTS"}, rows); err != nil {
		return err
	}
	if len(r.GetServices()) == 0 {
		return nil
	}
	rows = nil
	var behind []string
	for _, s := range r.GetServices() {
		rows = append(rows, []string{
			s.GetName(), strings.Join(s.GetGets(), ", "), strings.Join(s.GetWithout(), ", "),
			fmt.Sprintf("%d/%d", s.GetRunning()-s.GetBehind(), s.GetRunning()),
		})
		if s.GetBehind() > 0 {
			behind = append(behind, s.GetName())
		}
	}
	a.Infof("")
	if err := a.Table([]string{"SERVICE", "GETS", "DOES WITHOUT", "TASKS THAT HAVE IT"}, rows); err != nil {
		return err
	}
	if len(behind) > 0 {
		a.Infof("\nExisting tasks keep running unchanged. To replace them, service by service:")
		for _, name := range behind[:min(len(behind), maxBehind)] {
			a.Infof("  skep restart %s", name)
		}
		if more := len(behind) - maxBehind; more > 0 {
			a.Infof("  and %s", phrase.Plural(more, "more service"))
		}
	}
	return nil
}

// maxBehind bounds the commands that are shown.
const maxBehind = 10
