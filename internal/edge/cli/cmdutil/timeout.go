package cmdutil

import (
	"time"

	"github.com/spf13/cobra"
)

// ExplicitTimeout returns the value of a command's --timeout if the user has given that flag, and otherwise zero. Only an
// explicit timeout counts the time that old tasks take to stop.
func ExplicitTimeout(c *cobra.Command, value time.Duration) time.Duration {
	if !c.Flags().Changed("timeout") {
		return 0
	}
	return value
}
