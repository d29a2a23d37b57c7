package cli

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// group is a section of the list of commands.
type group struct{ id, title, commands string }

// groups returns the sections in the order in which help shows them. The first one fits the first screen.
func groups() []group {
	return []group{
		{"everyday", "Everyday commands:", "deploy exec explain logs ls ps rm rollback status token ui up"},
		{"releases", "Releases and jobs:", "deployments git history load maintenance pause promote restart resume run runs scale"},
		{"data", "Data, secrets and networks:", "backup cp env forward https net plugin registry secret volume"},
		{"swarm", "Nodes and monitoring:", "ca disk drain events lock name nodes notify pin rebalance top unlock"},
		{"access", "Users and rules:", "allow audit defaults disallow limit login policy sso team trust user whoami"},
		{"host", "This host:", "check daemon dev down import recover system"},
	}
}

// arrange puts the subcommands of root into their groups.
func arrange(root *cobra.Command) {
	for _, g := range groups() {
		root.AddGroup(&cobra.Group{ID: g.id, Title: g.title})
		for _, c := range root.Commands() {
			if slices.Contains(strings.Fields(g.commands), c.Name()) {
				c.GroupID = g.id
			}
		}
	}
}

// listCommandsFirst makes the help of root begin with its commands, and end with its description.
func listCommandsFirst(root *cobra.Command) {
	usual := root.HelpFunc()
	root.SetHelpFunc(func(c *cobra.Command, args []string) {
		hideBoolValues(c)
		if c != root {
			usual(c, args)
			return
		}
		var b strings.Builder
		fmt.Fprintf(&b, "%s.\n\nUsage:\n  skep COMMAND [flags]\n", c.Short)
		for _, g := range c.Groups() {
			fmt.Fprintf(&b, "\n%s\n", g.Title)
			for _, sub := range c.Commands() {
				if sub.GroupID == g.ID {
					fmt.Fprintf(&b, "  %-11s  %s\n", sub.Name(), sub.Short)
				}
			}
		}
		fmt.Fprintf(&b, "\nFlags:\n%s\n%s\n\nExamples:\n%s\n\nRun `skep COMMAND --help` to read about a command.\n",
			c.LocalFlags().FlagUsagesWrapped(110), c.Long, c.Example)
		_, _ = fmt.Fprint(c.OutOrStdout(), b.String()) // a write error cannot be reported
	})
}

// plainValue has only the methods of pflag.Value.
type plainValue struct{ pflag.Value }

// hideBoolValues keeps pflag from printing [=true|false] after each boolean flag of a command.
func hideBoolValues(c *cobra.Command) {
	c.InitDefaultHelpFlag()
	c.Flags().VisitAll(func(f *pflag.Flag) {
		if f.Value.Type() == "bool" {
			f.Value = plainValue{f.Value}
		}
	})
}
