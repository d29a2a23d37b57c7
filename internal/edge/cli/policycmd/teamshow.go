package policycmd

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/access/quotas"
	"github.com/skep-dev/skep/internal/core/access/swarmpolicy"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func teamLsCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:     "ls",
		Short:   "List the teams",
		Long:    `List the teams with their stacks, members and usage, as USED/LIMIT. Scoped users see their own teams.`,
		Example: `  skep team ls`,
		Args:    cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			return cmdutil.Show(c.Context(), a, cmdutil.With((*skepclient.Client).ListTeams, ""), func(answer *skepv1.ListTeamsResponse) error {
				if len(answer.GetTeams()) == 0 {
					a.Infof("There are no teams. An admin can add one: skep team add NAME --stack STACK")
					return nil
				}
				var rows [][]string
				for _, info := range answer.GetTeams() {
					var members []string
					for _, u := range info.GetMembers() {
						members = append(members, u.GetName())
					}
					t := info.GetTeam()
					row := []string{t.GetName(), strings.Join(t.GetStacks(), ","), cmdutil.OrDash(strings.Join(members, ","))}
					for _, amount := range []quotas.Amount{quotas.CPUs, quotas.Memory, quotas.Tasks} {
						row = append(row, usage(amount, info.GetUsed(), t.GetBudget()))
					}
					rows = append(rows, append(row, strconv.Itoa(len(info.GetViolations()))))
				}
				return a.Table([]string{"TEAM", "STACKS", "MEMBERS", "CPUS", "MEMORY", "TASKS", "VIOLATIONS"}, rows)
			})
		},
	}
}

func teamShowCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "show TEAM",
		Short: "Show everything that applies to a team",
		Long: `Show a team's stacks, members, budget, nodes and task limits, all rules that apply to its services,
including those of the whole swarm, and what violates them.`,
		Example: `  skep team show shop`,
		Args:    cmdutil.Args(1, 1),
		RunE: func(c *cobra.Command, given []string) error {
			request := cmdutil.With((*skepclient.Client).ListTeams, given[0])
			return cmdutil.Show(c.Context(), a, request, func(answer *skepv1.ListTeamsResponse) error {
				for _, info := range answer.GetTeams() {
					printTeam(a, info)
				}
				return nil
			})
		},
	}
}

func printTeam(a *cmdutil.App, info *skepv1.TeamInfo) {
	t := info.GetTeam()
	var members, budget []string
	for _, u := range info.GetMembers() {
		members = append(members, fmt.Sprintf("%s (%s)", u.GetName(), strings.Join(append([]string{u.GetRole()}, u.GetStacks()...), " of ")))
	}
	for _, amount := range quotas.Amounts() {
		budget = append(budget, amount.String()+" "+usage(amount, info.GetUsed(), t.GetBudget()))
	}
	nodes := "all"
	if len(t.GetNodes()) > 0 {
		nodes = strings.Join(t.GetNodes(), ", ") + ": " + cmp.Or(strings.Join(info.GetNodes(), ", "), "no node matches")
	}
	for _, row := range [][2]string{
		{"Team", t.GetName()},
		{"Stacks", strings.Join(t.GetStacks(), ", ")},
		{"Members", strings.Join(members, ", ")},
		{"Used/budget", strings.Join(budget, ", ") + cmdutil.WarnOnly(t.GetWarn())},
		{"Nodes", nodes},
		{"Task limits", swarmpolicy.DescribeTaskLimits(t.GetTaskLimits())},
		{"Secret drivers", strings.Join(t.GetSecretDrivers(), ", ")},
	} {
		a.Infof("%-16s%s", row[0]+":", cmp.Or(row[1], "none"))
	}
	section := ""
	for _, e := range info.GetRules() {
		if e.GetSection() != section {
			section = e.GetSection()
			a.Infof("\n%s:", section)
		}
		a.Infof("  %s", strings.TrimSuffix(e.GetName()+": "+e.GetSettings(), ": "))
	}
	a.PrintViolations("Violations:", info.GetViolations())
}
