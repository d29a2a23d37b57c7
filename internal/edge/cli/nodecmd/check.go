package nodecmd

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/daemonconfig"
	"github.com/skep-dev/skep/internal/platform/checks"
)

func checkCommand(a *cmdutil.App) *cobra.Command {
	var dataRoot, format string
	c := &cobra.Command{
		Use:   "check",
		Short: "Check this host's prerequisites",
		Long: `Check whether this host is ready to run a node: the kernel, ports, firewalls, clock, disk, OCI
runtime and other container engines. The command needs no daemon. It installs and changes nothing
and contacts no other host, but the kernel may load modules.

Each line begins with one of these words:

  ok        no action is needed
  warning   something is slower, weaker or untested
  missing   something does not work
  unknown   the check requires root

Each warning or missing item is followed by the reason and the command that fixes it on this
distribution. The exit code is 1 if anything is missing.

To diagnose a node that is already running, use skep status.`,
		Example: `  skep check
  skep check --format json | jq '.checks[] | select(.state == "missing")'`,
		Args: cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error {
			if format != "table" && format != "json" {
				return fmt.Errorf("--format %q is neither table nor json", format)
			}
			system := checks.ReadSystem("/")
			results := checks.Look(c.Context(), a.Checks(system, dataRoot))
			if err := c.Context().Err(); err != nil {
				return fmt.Errorf("check the machine: %w", err)
			}
			a.JSON = a.JSON || format == "json"
			if err := printChecks(a, system, results); err != nil {
				return err
			}
			if slices.ContainsFunc(results, func(r checks.Result) bool { return r.State == checks.Missing }) {
				return cmdutil.ExitError{Code: 1}
			}
			return nil
		},
	}
	c.Flags().StringVar(&dataRoot, "data-root", daemonconfig.DefaultDataRoot, "directory where the node will keep its data")
	c.Flags().StringVar(&format, "format", "table", "table or json")
	return c
}

func printChecks(a *cmdutil.App, system checks.System, results []checks.Result) error {
	if a.JSON {
		return a.PrintJSON(struct {
			System string          `json:"system"`
			Kernel string          `json:"kernel"`
			Checks []checks.Result `json:"checks"`
		}{system.Name, system.Kernel, results})
	}
	var rows [][]string
	count := map[checks.State]int{}
	for _, r := range results {
		count[r.State]++
		text := r.Text
		if r.Remedy != "" {
			text += "; " + r.Remedy
		}
		rows = append(rows, []string{string(r.State), r.Name, text})
	}
	if err := a.Table([]string{"STATE", "CHECK", system.Name}, rows); err != nil {
		return err
	}
	switch {
	case count[checks.Missing] > 0:
		a.Infof("\n%s missing, %s.", phrase.Plural(count[checks.Missing], "thing"), phrase.Plural(count[checks.Warning], "warning"))
	case count[checks.Warning] > 0:
		a.Infof("\nA node can run here, with %s.", phrase.Plural(count[checks.Warning], "warning"))
	default:
		a.Infof("\nA node can run here.")
	}
	if count[checks.Unknown] > 0 {
		a.Infof("Only root can see the rest: run `sudo skep check`.")
	}
	return nil
}
