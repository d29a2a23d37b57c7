package gitcmd

import (
	"cmp"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/gitsource"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

func lsCommand(a *cmdutil.App) *cobra.Command {
	return &cobra.Command{
		Use:     "ls [STACK]",
		Aliases: []string{"list"},
		Short:   "Show the commit that runs, and why a newer one does not",
		Long: `List the stacks that follow a branch, with the commit that runs and the state of the newest one. For one
stack, also show its settings, its deploy key and the notes or errors of its last deployment.`,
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
	if info.GetSummary() == "deployed" {
		return "deployed " + cmdutil.Ago(info.GetStatus().GetChangedAt().AsTime())
	}
	return info.GetSummary()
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
	for _, row := range [][2]string{
		{"Repository", source.GetUrl()},
		{"Branch", branchOf(info) + ", checked every " + source.GetEvery().AsDuration().String()},
		{"Path", source.GetPath()},
		{"Files", strings.Join(source.GetFiles(), ", ")},
		{"Watched", strings.Join(source.GetWatch(), ", ")},
		{"Deploy key", info.GetPublicKey()},
		{"Running", cmdutil.OrDash(info.GetRunning())},
		{"Newest", gitsource.Message(status.GetHead())},
		{"State", stateOf(info)},
	} {
		if row[1] != "" {
			a.Infof("%-11s %s", row[0]+":", row[1])
		}
	}
	if output := strings.TrimSpace(status.GetOutput() + "\n" + status.GetError()); output != "" {
		a.Infof("\n%s", output)
	}
}
