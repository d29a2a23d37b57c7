package cli

import (
	"strconv"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// This file accepts the other spellings that users know from Docker and Compose. Help shows only one.

// addAliases adds them to a command and its subcommands.
func addAliases(c *cobra.Command) {
	for _, sub := range c.Commands() {
		addAliases(sub)
	}
	if long := map[string]string{"ls": "list", "rm": "remove"}[c.Name()]; long != "" {
		c.Aliases = append(c.Aliases, long)
	}
	addOpposite(c, "detach", "wait", "")
	addOpposite(c, "wait", "detach", "d")
}

// addOpposite gives a command that has a Boolean flag a hidden one with the opposite meaning.
func addOpposite(c *cobra.Command, name, opposite, shorthand string) {
	f := c.Flags().Lookup(name)
	if f == nil || f.Value.Type() != "bool" || c.Flags().Lookup(opposite) != nil {
		return
	}
	c.Flags().BoolFuncP(opposite, shorthand, "the opposite of --"+name, func(text string) error {
		value, err := strconv.ParseBool(text)
		if err != nil {
			return err
		}
		return f.Value.Set(strconv.FormatBool(!value))
	})
	c.Flags().Lookup(opposite).Hidden = true
	c.MarkFlagsMutuallyExclusive(name, opposite)
}

// normalizeFlag makes --dry-run another name of --plan.
func normalizeFlag(_ *pflag.FlagSet, name string) pflag.NormalizedName {
	if name == "dry-run" {
		return "plan"
	}
	return pflag.NormalizedName(name)
}
