package policycmd

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/quotas"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func limitCommand(a *cmdutil.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "limit",
		Short: "Manage resource limits of stacks and teams",
		Long: `Limit the CPUs, memory, tasks, published ports, volumes, networks and secrets of a stack, or with
--team of all stacks of a team together. An object belongs to the stack whose name is its prefix:
shop_web belongs to shop. The limits apply to every user, including admins.`,
		Example: `  # At most 4 CPUs, 8 GiB of memory and 50 tasks
  skep limit set shop --cpus 4 --memory 8g --tasks 50

  # Show limits and usage
  skep limit ls`,
	}
	c.AddCommand(limitSetCommand(a), limitLsCommand(a), limitRmCommand(a))
	return c
}

func limitSetCommand(a *cmdutil.App) *cobra.Command {
	req := &skepv1.SetLimitRequest{Most: new(skepv1.Amounts)}
	c := &cobra.Command{
		Use:   "set [STACK]",
		Short: "Set limits of a stack",
		Long: `Set the limits of a stack. Limits that you omit are unchanged; the value none removes a limit.
Without --warn, all limits of the stack or team are enforced.

Usage is calculated as if all tasks were running: the number of tasks times the CPU and memory limit
of each. In a stack with such a limit, every service therefore needs --limit-cpu or --limit-memory
(deploy.resources.limits in compose files). A global service counts once for each node that its
constraints allow.

Running tasks are never stopped. Services over the limit can stay or shrink, but not grow. With
--plan, the command changes nothing and shows which running services the limits would reject.`,
		Example: `  skep limit set shop --cpus 4 --memory 8g --tasks 50 --ports 3

  # What would it refuse?
  skep limit set shop --memory 2g --plan

  # Remove the CPU limit
  skep limit set shop --cpus none`,
		Args: stacksOrScope(1),
		RunE: func(c *cobra.Command, names []string) error {
			if len(names) > 0 {
				req.Stack = names[0]
			}
			if err := addLimits(c, req); err != nil {
				return err
			}
			dry := req.GetDryRun()
			return cmdutil.Show(c.Context(), a, cmdutil.With((*skepclient.Client).SetLimit, req), func(answer *skepv1.LimitInfo) error {
				if err := printLimits(a, answer); err != nil {
					return err
				}
				switch {
				case dry && len(answer.GetProblems()) == 0:
					a.Infof("\nThe limits would refuse nothing that runs. Run the command without --plan to set them.")
				case dry:
					a.Infof("\nThe limits would refuse this if it were created today:\n  %s", strings.Join(answer.GetProblems(), "\n  "))
				case len(answer.GetProblems()) > 0 && !answer.GetWarn():
					a.Infof("\nThis keeps running, but cannot grow:\n  %s", strings.Join(answer.GetProblems(), "\n  "))
				}
				return nil
			})
		},
	}
	amountFlags(c)
	cmdutil.RuleFlags{Team: &req.Team, Stack: &req.Stack, Warn: &req.Warn, DryRun: &req.DryRun}.Add(c)
	return c
}

// stacksOrScope accepts either up to most stacks as arguments, or one of the flags --team and --stack.
func stacksOrScope(most int) cobra.PositionalArgs {
	return func(c *cobra.Command, given []string) error {
		if c.Flags().Changed("team") || c.Flags().Changed("stack") {
			return cmdutil.Args(0, 0)(c, given)
		}
		return cmdutil.Args(1, most)(c, given)
	}
}

// amountFlags adds a flag for each amount of a quota.
func amountFlags(c *cobra.Command) {
	help := map[quotas.Amount]string{
		quotas.CPUs: "total CPUs of all tasks, such as 1.5", quotas.Memory: "total memory of all tasks, such as 512m or 8g",
		quotas.Tasks: "number of tasks", quotas.Ports: "number of published ports", quotas.Volumes: "number of volumes that services mount",
		quotas.Networks: "number of networks", quotas.Secrets: "number of secrets",
		quotas.Services: "number of services, with or without tasks", quotas.Configs: "number of configs",
	}
	for _, amount := range quotas.Amounts() {
		c.Flags().String(amount.String(), "", help[amount]+"; none removes the limit")
	}
}

// amountFlag reads a flag with a quantity. n is nil for "none", and if the flag is not given.
func amountFlag(c *cobra.Command, name string, amount quotas.Amount) (n *int64, given bool, err error) {
	text := strings.TrimSpace(c.Flags().Lookup(name).Value.String())
	if text == "" || text == "none" {
		return nil, text != "", nil
	}
	value, err := amount.Parse(text)
	if err != nil {
		return nil, true, fmt.Errorf("--%s %s: %w, or none", name, text, err)
	}
	return &value, true, nil
}

// addLimits adds the limits from the flags to a request.
func addLimits(c *cobra.Command, req *skepv1.SetLimitRequest) error {
	changed := c.Flags().Changed("warn")
	for _, amount := range quotas.Amounts() {
		n, given, err := amountFlag(c, amount.String(), amount)
		if err != nil {
			return err
		}
		if amount.Set(req.GetMost(), n); given && n == nil {
			req.Lift = append(req.Lift, amount.String())
		}
		changed = changed || given
	}
	if !changed {
		return errors.New("no limit given: name at least one of --cpus, --memory, --tasks, --ports, --volumes, --networks and --secrets")
	}
	return nil
}

func limitLsCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "List the limits and usage of stacks",
		Long: `List the limits of stacks, each as USED/LIMIT. Scoped users see the limits of their own stacks. A !
marks stacks running something that the limits would reject; --json has the details.`,
		Example: `  skep limit ls`,
		Args:    cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			return cmdutil.Show(c.Context(), a, (*skepclient.Client).ListLimits, func(answer *skepv1.ListLimitsResponse) error {
				if len(answer.GetLimits()) == 0 {
					a.Infof("No stack has limits. To begin: skep limit set STACK --cpus 4 --memory 8g")
					return nil
				}
				return printLimits(a, answer.GetLimits()...)
			})
		},
	}
}

func printLimits(a *cmdutil.App, list ...*skepv1.LimitInfo) error {
	// The other amounts get a column only where they are limited.
	columns := slices.DeleteFunc(quotas.Amounts(), func(amount quotas.Amount) bool {
		return amount > quotas.Ports && !slices.ContainsFunc(list, func(l *skepv1.LimitInfo) bool { _, ok := amount.Of(l.GetMost()); return ok })
	})
	header := []string{"STACK"}
	for _, amount := range columns {
		header = append(header, strings.ToUpper(amount.String()))
	}
	var rows [][]string
	for _, l := range list {
		name := cmp.Or(l.GetStack(), teams.Prefix+l.GetTeam()) + cmdutil.WarnOnly(l.GetWarn())
		if len(l.GetProblems()) > 0 {
			name += " !"
		}
		row := []string{name}
		for _, amount := range columns {
			row = append(row, usage(amount, l.GetUsed(), l.GetMost()))
		}
		rows = append(rows, row)
	}
	return a.Table(header, rows)
}

// usage formats an amount as USED/LIMIT, or as USED if it is unlimited.
func usage(amount quotas.Amount, used, most *skepv1.Amounts) string {
	n, _ := amount.Of(used)
	if limit, ok := amount.Of(most); ok {
		return amount.Text(n) + "/" + amount.Text(limit)
	}
	return amount.Text(n)
}

func limitRmCommand(a *cmdutil.App) *cobra.Command {
	var (
		team, stack string
		dry         bool
	)
	c := &cobra.Command{
		Use:   "rm [STACK...]",
		Short: "Remove all limits from stacks or a team",
		Long: `Remove all limits of stacks, or the budget of a team. To remove one limit, run skep limit set with the
value none.`,
		Example: `  skep limit rm shop`,
		Args:    stacksOrScope(-1),
		RunE: func(c *cobra.Command, given []string) error {
			if len(given) == 0 {
				given = []string{stack}
			}
			var errs []error
			for _, stack := range given {
				var err error
				if team == "" && !dry {
					_, err = cmdutil.Call(c.Context(), a, cmdutil.With((*skepclient.Client).RemoveLimit, stack))
				} else {
					req := &skepv1.SetLimitRequest{Team: team, Stack: stack, Remove: true, DryRun: dry}
					_, err = cmdutil.Call(c.Context(), a, cmdutil.With((*skepclient.Client).SetLimit, req))
				}
				switch errs = append(errs, err); {
				case err == nil && dry:
					a.Infof("the limits of %s would be removed", teams.Describe(team, stack))
				case err == nil:
					a.Infof("%s", stack+team)
				}
			}
			return errors.Join(errs...)
		},
	}
	cmdutil.RuleFlags{Team: &team, Stack: &stack, DryRun: &dry}.Add(c)
	return c
}
