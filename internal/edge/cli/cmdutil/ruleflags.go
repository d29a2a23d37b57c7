package cmdutil

import (
	"errors"
	"strings"

	"github.com/spf13/cobra"
)

// RuleFlags are where a command that changes the swarm's policy stores the flags that all of them share. A nil field
// leaves its flag out.
type RuleFlags struct {
	Team, Stack  *string
	Warn, DryRun *bool
}

// Add adds the flags to a command.
func (f RuleFlags) Add(c *cobra.Command) {
	if f.Team != nil {
		c.Flags().StringVar(f.Team, "team", "", "only for this `TEAM`")
	}
	if f.Stack != nil {
		c.Flags().StringVar(f.Stack, "stack", "", "only for this `STACK`")
	}
	if f.Team != nil && f.Stack != nil {
		c.MarkFlagsMutuallyExclusive("team", "stack")
	}
	if f.Warn != nil {
		c.Flags().BoolVar(f.Warn, "warn", false, "do not enforce it, and warn about the services that it would affect")
	}
	if f.DryRun != nil {
		c.Flags().BoolVar(f.DryRun, "plan", false, "show the effect without changing anything")
	}
	c.PreRunE = func(c *cobra.Command, _ []string) error { // an unset variable in a script must not widen the scope
		if f.Team != nil && *f.Team == "" && c.Flags().Changed("team") {
			return errors.New("--team is empty: name a team, or leave the flag out for the whole swarm")
		}
		return nil
	}
}

// Verb returns a copy of a command as the subcommand verb, so that it can be written like those of the other rules.
func Verb(c *cobra.Command, verb, short, example string) *cobra.Command {
	_, args, _ := strings.Cut(c.Use, " ")
	c.Use, c.Short, c.Long, c.Example = strings.TrimSpace(verb+" "+args), short, short+".", example
	return c
}

// WarnOnly returns the mark of a rule that only warns, or "".
func WarnOnly(warn bool) string {
	if warn {
		return " (warn only)"
	}
	return ""
}
