package policycmd

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/quotas"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func teamCommand(a *cmdutil.App) *cobra.Command {
	c := &cobra.Command{
		Use:   "team",
		Short: "Manage teams: their stacks, budget, nodes and task limits",
		Long: `A team owns stacks, and with them all objects whose names begin with one of those stacks and an
underscore. Its members see only these objects. Add members with skep user add --team, and rules with
the flag --team of skep policy, defaults, trust, allow and net policy.`,
		Example: `  skep team add shop --stack shop --stack checkout --cpus 4 --memory 8g --task-cpus 0.5 --task-memory 256m
  skep user add anna --role operator --team shop
  skep team show shop`,
	}
	c.AddCommand(teamLsCommand(a), teamShowCommand(a), teamRmCommand(a), teamChangeCommand(a, skepv1.ChangeTeamRequest_ADD, &cobra.Command{
		Use:   "add TEAM",
		Short: "Create a team",
		Long: `Create a team. Without --stack, it owns the stack with its own name. The stacks need not be deployed yet.

The budget covers all its stacks together. A budget for CPUs or memory refuses services without such a
limit, unless --task-cpus and --task-memory give them one.`,
		Example: `  skep team add shop --tasks 50 --node node.role==worker`,
	}), teamChangeCommand(a, skepv1.ChangeTeamRequest_SET, &cobra.Command{
		Use:   "set TEAM",
		Short: "Change a team",
		Long: `Change the settings of a team. Those that you omit are unchanged. A repeatable flag replaces the whole
list, and the value none removes a setting. Running tasks are not stopped; the command lists those
that violate the result.`,
		Example: `  skep team set shop --memory 16g --plan
  skep team set shop --stack shop --stack search --node none`,
	}))
	return c
}

// teamChangeCommand completes the command that adds or changes a team.
func teamChangeCommand(a *cmdutil.App, change skepv1.ChangeTeamRequest_Change, c *cobra.Command) *cobra.Command {
	team := &skepv1.Team{Budget: new(skepv1.Amounts), TaskLimits: new(skepv1.TaskLimits)}
	req := &skepv1.ChangeTeamRequest{Change: change, Team: team}
	c.Args = cmdutil.Args(1, 1)
	c.RunE = func(c *cobra.Command, given []string) (err error) {
		team.Name = given[0]
		req.Fields, err = readTeamFlags(c, team)
		if err != nil {
			return err
		}
		switch {
		case change == skepv1.ChangeTeamRequest_SET && len(req.GetFields()) == 0:
			return errors.New("nothing to change: `skep team set --help` lists the settings")
		case change == skepv1.ChangeTeamRequest_ADD && !c.Flags().Changed("stack"):
			team.Stacks = given
		}
		return changeTeam(c.Context(), a, req)
	}
	c.Flags().StringSliceVar(&team.Stacks, "stack", nil, "`STACK` that the team owns (repeatable)")
	c.Flags().StringArrayVar(&team.Nodes, "node", nil, "placement `CONSTRAINT` for all its tasks, such as node.labels.team==shop (repeatable)")
	c.Flags().StringSliceVar(&team.SecretDrivers, "secret-driver", nil, "secret `DRIVER` that its members may use (repeatable)")
	c.Flags().BoolVar(&team.Warn, "warn", false, "only warn when the budget is exceeded; --warn=false enforces it again")
	c.Flags().String("task-cpus", "", "CPU limit of tasks whose services set none")
	c.Flags().String("task-memory", "", "memory limit of tasks whose services set none")
	c.Flags().String("task-pids", "", "process limit of tasks whose services set none")
	amountFlags(c)
	cmdutil.RuleFlags{DryRun: &req.DryRun}.Add(c)
	return c
}

// readTeamFlags completes a team from the flags, and returns the names of the fields that they set.
func readTeamFlags(c *cobra.Command, team *skepv1.Team) ([]string, error) {
	var fields []string
	for flag, field := range map[string]string{"stack": "stacks", "node": "nodes", "secret-driver": "secret-drivers", "warn": "warn"} {
		if c.Flags().Changed(flag) {
			fields = append(fields, field)
		}
	}
	for _, list := range []*[]string{&team.Nodes, &team.SecretDrivers} {
		if slices.Equal(*list, []string{"none"}) {
			*list = nil
		}
	}
	read := func(flag string, amount quotas.Amount, set func(*int64)) error {
		n, given, err := amountFlag(c, flag, amount)
		if given {
			fields = append(fields, flag)
			set(n)
		}
		return err
	}
	into := func(field *int64) func(*int64) { return func(n *int64) { *field = *cmp.Or(n, new(int64)) } }
	errs := []error{
		read("task-cpus", quotas.CPUs, into(&team.TaskLimits.NanoCpus)), read("task-memory", quotas.Memory, into(&team.TaskLimits.MemoryBytes)),
		read("task-pids", quotas.Tasks, into(&team.TaskLimits.Pids)),
	}
	for _, amount := range quotas.Amounts() {
		errs = append(errs, read(amount.String(), amount, func(n *int64) { amount.Set(team.GetBudget(), n) }))
	}
	slices.Sort(fields)
	return fields, errors.Join(errs...)
}

func changeTeam(ctx context.Context, a *cmdutil.App, req *skepv1.ChangeTeamRequest) error {
	return cmdutil.Show(ctx, a, cmdutil.With((*skepclient.Client).ChangeTeam, req), func(plan *skepv1.PolicyPlan) error {
		return a.PrintPolicyChange(plan, req.GetDryRun())
	})
}

func teamRmCommand(a *cmdutil.App) *cobra.Command {
	req := &skepv1.ChangeTeamRequest{Change: skepv1.ChangeTeamRequest_REMOVE}
	c := &cobra.Command{
		Use:   "rm TEAM",
		Short: "Remove a team and its rules",
		Long: `Remove a team and the rules for it. Its services keep running. The command fails while the team has
members, or if its objects would pass to the owner of a stack with a shorter name.`,
		Example: `  skep team rm shop --plan`,
		Args:    cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			req.Team = &skepv1.Team{Name: given[0]}
			return changeTeam(c.Context(), a, req)
		},
	}
	cmdutil.RuleFlags{DryRun: &req.DryRun}.Add(c)
	return c
}
