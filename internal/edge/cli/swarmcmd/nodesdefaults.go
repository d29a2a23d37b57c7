package swarmcmd

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/releasedefaults"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// defaultsChoice holds the flags of `skep nodes defaults`.
type defaultsChoice struct {
	release   string
	yes, plan bool
}

func nodesDefaultsCommand(a *cmdutil.App) *cobra.Command {
	var choice defaultsChoice
	c := &cobra.Command{
		Use:   "defaults",
		Short: "Show and adopt the defaults of the newest release",
		Long: `Show and adopt the defaults of the newest release. A new swarm has them; an upgraded one behaves as before
until you adopt them, which needs all managers to be upgraded. On a terminal the command asks. Otherwise it
only shows them, unless you give --yes.

Rollbacks follow the defaults at once. Each stack gets the others with its next deployment, which restarts no
task for that. Services that Docker's commands have made stay as they are.

The command also lists the opt-ins of earlier releases that the swarm lacks, but does not set them.`,
		Example: `  skep nodes defaults
  skep nodes defaults --yes
  skep nodes defaults --release 1.1 --yes`,
		Args: cmdutil.Args(0, 0),
		RunE: func(c *cobra.Command, _ []string) error { return choice.run(c.Context(), a) },
	}
	c.Flags().StringVar(&choice.release, "release", "", "choose the defaults of this release, such as 1.1 to keep or restore the earlier ones")
	c.Flags().BoolVarP(&choice.yes, "yes", "y", false, "do not ask")
	c.Flags().BoolVar(&choice.plan, "plan", false, "only show the defaults")
	c.MarkFlagsMutuallyExclusive("yes", "plan")
	return c
}

func (d defaultsChoice) run(ctx context.Context, a *cmdutil.App) error {
	report, err := cmdutil.Call(ctx, a, cmdutil.With((*skepclient.Client).ReleaseDefaults, &skepv1.GetDefaultsReleaseRequest{Details: true}))
	if err != nil {
		return err
	}
	wanted := report.GetNewest()
	if d.release != "" {
		if wanted = d.release; wanted != releasedefaults.Base && wanted != report.GetNewest() {
			return fmt.Errorf("--release %q must be %s or %s", wanted, releasedefaults.Base, report.GetNewest())
		}
	}
	printDefaults(a, report, wanted)
	chosen, err := d.confirm(a, report, wanted)
	if err != nil {
		return err
	}
	if !chosen {
		return a.PrintResponse(report, func() error { return nil })
	}
	return cmdutil.Show(ctx, a, cmdutil.With((*skepclient.Client).SetReleaseDefaults, &skepv1.DefaultsRelease{Release: wanted}),
		func(*skepv1.DefaultsReport) error {
			if wanted == report.GetRelease() {
				a.Infof("\nThe swarm keeps the defaults of %s.", wanted)
			} else {
				a.Infof("\nThe swarm now has the defaults of %s. Each stack gets them with its next deployment.", wanted)
			}
			return nil
		})
}

// confirm reports whether to store a release. It asks if it can, and otherwise names the next step.
func (d defaultsChoice) confirm(a *cmdutil.App, report *skepv1.DefaultsReport, wanted string) (bool, error) {
	hasNothingToChoose := d.release == "" && wanted == report.GetRelease()
	switch {
	case hasNothingToChoose || d.plan:
		return false, nil
	case d.yes:
		return true, nil
	case len(report.GetOldManagers()) > 0:
		a.Infof("\nTo choose, first upgrade these managers: %s.", strings.Join(report.GetOldManagers(), ", "))
		return false, nil
	case a.Interactive():
		return a.Ask("\nUse the defaults of " + wanted + "?")
	case d.release != "":
		return false, fmt.Errorf("nothing was changed: run `%s --release %s --yes`", releasedefaults.Command, wanted)
	}
	a.Infof("\nTo adopt the defaults of %s, run `%s --yes`.", wanted, releasedefaults.Command)
	return false, nil
}

func printDefaults(a *cmdutil.App, report *skepv1.DefaultsReport, wanted string) {
	switch release := report.GetRelease(); {
	case release != report.GetNewest():
		a.Infof("The swarm has the defaults of %s. With those of %s:", release, report.GetNewest())
	case release != wanted:
		a.Infof("The swarm has the defaults of %s. Those of %s turn these off:", release, wanted)
	default:
		a.Infof("The swarm has the defaults of %s:", release)
	}
	for _, change := range report.GetChanges() {
		a.Infof("  %s: %s", change.GetName(), change.GetText())
		if services := change.GetServices(); len(services) > 0 {
			a.Infof("    may apply to %s", cmdutil.ListSome(services))
		}
	}
	if len(report.GetOptIns()) > 0 {
		a.Infof("\nThese defaults of earlier releases are off, and have their own commands:")
	}
	for _, optIn := range report.GetOptIns() {
		a.Infof("  %s:\n    %s", optIn.GetText(), optIn.GetCommand())
	}
}
