package cmdutil

import "github.com/spf13/cobra"

// Keep gives a setting its stored value, unless its flag was given. A repeated add so changes only what it names.
func Keep[T any](c *cobra.Command, flag string, setting *T, stored T) {
	if !c.Flags().Changed(flag) {
		*setting = stored
	}
}
