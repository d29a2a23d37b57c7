package gitcmd

import (
	"cmp"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func lsCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:   "ls [STACK]",
		Short: "Show the commit that runs, and why a newer one does not",
		Long: `List the stacks that follow a branch, with the commit that runs and the state of the newest one. For one
stack, also show its settings, its deploy key and the warnings or errors of its last deployment.`,
		Example: `  skep git ls
  skep git ls shop`,
		Args: cmdutil.Args(0, 1),
		RunE: func(c *cobra.Command, given []string) error {
			stack := strings.Join(given, "")
			return cmdutil.Show(c.Context(), a, cmdutil.With((*skepclient.Client).ListGit, stack), func(list *skepv1.ListGitResponse) error {
				switch {
				case len(list.GetStacks()) == 0:
					a.Infof("no stack follows a git branch: connect one with `skep git add`")
				case stack != "":
					printDetails(a, list.GetStacks()[0])
				default:
					return printTable(a, list.GetStacks())
				}
				return nil
			})
		},
	}
}

func branchOf(info *skepv1.GitInfo) string { return cmp.Or(info.GetSource().GetBranch(), "(default)") }

func stateOf(info *skepv1.GitInfo) string {
	state, status := info.GetSummary(), info.GetStatus()
	if state == "deployed" {
		state += " " + cmdutil.Ago(status.GetChangedAt().AsTime())
	}
	if n := len(gitsource.Warnings(status)); n > 0 && status.GetState() == skepv1.GitStatus_DEPLOYED {
		state += " (" + phrase.Plural(n, "warning") + ")"
	}
	return state
}

func holdOf(info *skepv1.GitInfo) string {
	if info.GetHold() {
		return "commits that need consent"
	}
	return "nothing: " + gitsource.HoldAdvice(info.GetSource().GetStack())
}

func hookOf(info *skepv1.GitInfo) string {
	if info.GetHasHook() {
		return "yes"
	}
	return "no"
}

func safeguardRows(info *skepv1.GitInfo) [][2]string {
	stack := info.GetSource().GetStack()
	onFailure, protected := "stop: "+gitsource.RollbackAdvice(stack), "no: "+gitsource.ProtectAdvice(stack)
	if info.GetRollsBack() {
		onFailure = "roll back the stateless services"
	}
	if info.GetProtect() {
		protected = "yes: deployments by hand ask first"
	}
	return [][2]string{{"On failure", onFailure}, {"Protected", protected}}
}

// printRows prints the names and values of the rows that have one.
func printRows(a *cmdutil.App, rows [][2]string) {
	for _, row := range rows {
		if row[1] != "" {
			a.Infof("%-11s %s", row[0]+":", row[1])
		}
	}
}

func printTable(a *cmdutil.App, list []*skepv1.GitInfo) error {
	var rows [][]string
	for _, info := range list {
		rows = append(rows, []string{
			info.GetSource().GetStack(), branchOf(info), cmdutil.OrDash(cmdutil.Truncate(info.GetRunning(), 40)), stateOf(info),
		})
	}
	return a.Table([]string{"STACK", "BRANCH", "COMMIT", "STATE"}, rows)
}

func printDetails(a *cmdutil.App, info *skepv1.GitInfo) {
	source, status := info.GetSource(), info.GetStatus()
	printRows(a, [][2]string{
		{"Repository", source.GetUrl()},
		{"Branch", branchOf(info) + ", checked every " + source.GetEvery().AsDuration().String()},
		{"Webhook", hookOf(info)},
		{"Path", source.GetPath()},
		{"Files", strings.Join(source.GetFiles(), ", ")},
		{"Watched", strings.Join(source.GetWatch(), ", ")},
		{"Profiles", strings.Join(source.GetProfiles(), ", ")},
		{"Holds", holdOf(info)},
	})
	printRows(a, safeguardRows(info))
	printRows(a, [][2]string{
		{"Deploy key", info.GetPublicKey()},
		{"Running", cmdutil.OrDash(info.GetRunning())},
		{"Newest", gitsource.Message(status.GetHead())},
		{"Replaced", gitsource.Message(status.GetReplaced())},
		{"Not in git", strings.Join(info.GetLeftServices(), ", ")},
		{"State", stateOf(info)},
	})
	output := status.GetOutput()
	if status.GetState() != skepv1.GitStatus_HELD { // whose cause is one of the warnings
		output = strings.TrimSpace(output + "\n" + status.GetError())
	}
	if output != "" {
		a.Infof("\n%s", output)
	}
}
