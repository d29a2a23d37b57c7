// Package importcmd implements `skep import`, which migrates from Docker Engine. It connects to both engines, prints
// the plan and asks for confirmation; planning and copying are left to package takeover.
package importcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/core/phrase"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/takeover"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

type importOptions struct {
	takeover.Options

	dryRun, yes, back, auth, partial bool

	nodes   []string
	timeout time.Duration
	project projectOptions
}

// Command returns `skep import`.
func Command(a *cmdutil.App) *cobra.Command {
	var o importOptions
	c := &cobra.Command{
		Use:   "import [DOCKER]",
		Short: "Migrate images, volumes, networks and services from Docker Engine",
		Long: `Import networks, configs, secrets, node labels, images, volumes with their data, and services from a
Docker Engine and its swarm. DOCKER is a docker context or an address (unix:///PATH, tcp://HOST:PORT,
ssh://USER@HOST); the default is the local Docker Engine. The destination is the local Skep node, or the one
given by -H or SKEP_HOST.

The command shows its plan, with whatever stays behind, and asks for confirmation. Unless you pass
--stop-source, the services on Docker keep running. You can rerun the command at any time to resume.

Services are first imported without tasks. To migrate them, run the command with --stop-source and
--start: it stops the services on Docker, copies their volumes, and starts them on Skep. --back stops
them on Skep and restarts them on Docker; data written in the meantime stays on Skep.

A service starts only on complete copies that were made after their last writer stopped. A volume that
a task of Skep may have written to is replaced only with --replace-volumes.

The value of a secret is copied from a running container on Docker's host. For other secrets, the output
includes a command that sets the value.

--project moves a Compose project of this host instead, with the images, the variables and the data that
its containers have. Its volumes are copied while it runs, so that it is down only for the last changes.
A service of a profile moves only if it runs. The stack remembers the project's files, env files and
profiles. --back gives Docker all data that was written since.

With --json the command prints the plan, and does nothing without --yes.`,
		Example: `  # See what would be imported
  skep import --plan

  # Copy what can be copied while Docker is running
  skep import

  # Move the services
  skep import --stop-source --start

  # Switch back to Docker
  skep import --back

  # Move the Compose project shop
  skep import --project shop --stop-source --start`,
		Args: cmdutil.Args(0, 1),
		RunE: func(c *cobra.Command, given []string) error {
			if err := o.project.check(c, o); err != nil {
				return err
			}
			if len(o.project.Projects) > 0 {
				return runProjects(c.Context(), a, slices.Concat(given, []string{""})[0], o)
			}
			if o.back && (o.StopSource || o.Start || o.Live || o.dryRun) {
				return errors.New("--back cannot be combined with --plan, --stop-source, --start and --live")
			}
			var err error
			o.Nodes, err = parseNodes(o.nodes)
			if err != nil {
				return err
			}
			return runImport(c.Context(), a, slices.Concat(given, []string{""})[0], o)
		},
	}
	c.Flags().BoolVar(&o.dryRun, "plan", false, "show what would be done, and do nothing")
	c.Flags().BoolVarP(&o.yes, "yes", "y", false, "do not prompt for confirmation")
	c.Flags().BoolVar(&o.StopSource, "stop-source", false, "stop the services on Docker first, so that their volumes can be copied")
	c.Flags().BoolVar(&o.partial, "partial", false, "stop the services that can be migrated, even if others cannot yet")
	c.Flags().BoolVar(&o.Start, "start", false, "start the services on Skep, and wait until they run")
	c.Flags().BoolVar(&o.Live, "live", false,
		"for a trial: copy volumes while containers write to them, and start services that are still running on Docker")
	c.Flags().BoolVar(&o.ReplaceVolumes, "replace-volumes", false,
		"copy volumes again even if tasks of Skep have written to them, deleting their current contents")
	c.Flags().BoolVar(&o.back, "back", false, "stop the services on Skep, and start them on Docker again")
	c.Flags().BoolVar(&o.Jobs, "jobs", false, "also import jobs; they run again")
	c.Flags().BoolVar(&o.AllImages, "all-images", false, "copy all named images, not only those used by services and containers")
	c.Flags().StringArrayVar(&o.nodes, "node", nil,
		"map a Docker node to a Skep node, OLD=NEW by host name, for constraints and labels (repeatable)")
	c.Flags().BoolVar(&o.auth, "with-registry-auth", false,
		"send your registry credentials to the swarm, so that every node can pull the images")
	c.Flags().DurationVar(&o.timeout, "timeout", 5*time.Minute, "give up waiting for the services after this time")
	o.project.addFlags(c)
	return c
}

func parseNodes(given []string) (map[string]string, error) {
	out := map[string]string{}
	for _, g := range given {
		old, name, ok := strings.Cut(g, "=")
		if !ok || old == "" || name == "" {
			return nil, fmt.Errorf("--node %q is not of the form OLD=NEW", g)
		}
		out[old] = name
	}
	return out, nil
}

// runImport runs the command.
func runImport(ctx context.Context, a *cmdutil.App, docker string, o importOptions) error {
	from, to, err := readSides(ctx, a, docker)
	if err != nil {
		return err
	}
	defer from.API.Close() //nolint:errcheck // only idle connections
	defer to.API.Close()   //nolint:errcheck // only idle connections
	if o.back {
		return revertImport(ctx, a, from, to, o)
	}
	again := strings.Join(append([]string{importAgain(a, docker)}, o.nodes...), " --node ")
	status := newStatusLine(a)
	o.Say, o.Progress = status.say, status.progress
	if o.auth {
		o.Auth = deploy.RegistryAuth
	}
	plan, err := takeover.New(ctx, from, to, o.Options)
	if err != nil {
		return err
	}
	if a.JSON && (o.dryRun || !o.yes) {
		return a.PrintJSON(plan.Steps)
	}
	todo, err := showPlan(a, plan.Steps)
	if err != nil {
		return err
	}
	showWarnings(a, to)
	if o.dryRun || !todo {
		showNext(a, plan, o, again)
		return notStarted(plan.Steps, o)
	}
	if n := countWaiting(plan.Steps); o.StopSource && !o.partial && n > 0 {
		showSecrets(a, plan.Steps)
		return fmt.Errorf("%s cannot move yet, so nothing was stopped: the list says what to do; --partial moves the others",
			phrase.Plural(n, "service"))
	}
	if err := a.Confirm(o.yes); err != nil {
		return err
	}
	started, err := plan.Run(ctx)
	status.clear()
	if err == nil && len(started) > 0 {
		wait, cancel := context.WithTimeout(ctx, o.timeout)
		defer cancel()
		err = deploy.Wait(wait, to.API, started, a.Live().Show)
	}
	if err != nil && o.StopSource {
		return cmdutil.Hint(err, "to continue, run the command again; to start the services on Docker again, run `"+again+" --back`")
	}
	if err != nil {
		return cmdutil.Hint(err, "to continue, run the command again")
	}
	if a.JSON {
		return a.PrintJSON(plan.Steps)
	}
	showNext(a, plan, o, again)
	return notStarted(plan.Steps, o)
}

// notStarted returns an error if services were to start and still wait.
func notStarted(steps []takeover.Step, o importOptions) error {
	if n := countWaiting(steps); n > 0 && o.Start && !o.partial && !o.dryRun && !o.Live {
		return fmt.Errorf("%s did not start: the list says what to do", phrase.Plural(n, "service"))
	}
	return nil
}

// importAgain is the command for the same two engines, to which flags can be added.
func importAgain(a *cmdutil.App, docker string) string {
	words := []string{"skep"}
	if a.Host != "" {
		words = append(words, "-H", a.Host)
	}
	words = append(words, "import")
	if docker != "" {
		words = append(words, docker)
	}
	return strings.Join(words, " ")
}

// showPlan prints what is to be done, and reports whether there is anything.
func showPlan(a *cmdutil.App, steps []takeover.Step) (todo bool, err error) {
	var rows [][]string
	there := 0
	for _, s := range steps {
		if s.State == takeover.There && !s.Notable {
			there++
			continue
		}
		todo = todo || s.State == takeover.Copy || s.State == takeover.Start || s.State == takeover.Stop
		rows = append(rows, []string{string(s.State), s.Kind, s.Name, s.Why})
	}
	if len(rows) > 0 && !a.JSON {
		if err := a.Table([]string{"ACTION", "WHAT", "NAME", "WHY"}, rows); err != nil {
			return false, err
		}
	}
	if there > 0 {
		a.Infof("%s here already", phrase.Plural(there, "object"))
	}
	return todo, nil
}

// countWaiting counts the services that have to stay on Docker for now.
func countWaiting(steps []takeover.Step) (n int) {
	for _, s := range steps {
		if s.Kind == "service" && s.State == takeover.Waits {
			n++
		}
	}
	return n
}

// showWarnings prints what would make services unreachable.
func showWarnings(a *cmdutil.App, to *takeover.Side) {
	for _, w := range to.Info.Warnings {
		if strings.Contains(w, "skep net allow") {
			a.Infof("\n%s", w)
		}
	}
}

// showSecrets prints the commands that set the values of secrets, and reports whether there are any.
func showSecrets(a *cmdutil.App, steps []takeover.Step) bool {
	var commands []string
	for _, s := range steps {
		if s.Command != "" {
			commands = append(commands, "  "+s.Command)
		}
	}
	if len(commands) > 0 {
		a.Infof("\nGive the secrets their values, and run the command again:\n%s", strings.Join(commands, "\n"))
	}
	return len(commands) > 0
}

// showNext prints the next steps.
func showNext(a *cmdutil.App, plan *takeover.Move, o importOptions, again string) {
	switch {
	case showSecrets(a, plan.Steps), o.dryRun:
	case o.Start && plan.Reversible:
		a.Infof("\nTo roll back: %s --back", again)
	case o.Start && !slices.ContainsFunc(plan.Steps, func(s takeover.Step) bool { return s.State == takeover.Start }):
		a.Infof("\nNo service was moved.")
	case o.Start && o.Live:
		a.Infof("\nThis is a trial. To delete its data and move the services: %s --stop-source --start --replace-volumes", again)
	case o.Start:
	case plan.Suspended && o.StopSource:
		a.Infof("\nTo start the services: %s --start", again)
	case plan.Suspended:
		a.Infof("\nTo move the services: %s --stop-source --start", again)
	}
}

// revertImport moves the services back to Docker.
func revertImport(ctx context.Context, a *cmdutil.App, from, to *takeover.Side, o importOptions) error {
	a.Infof("Services that were moved stop on Skep and start on Docker again, with the data that Docker has.")
	if err := a.Confirm(o.yes); err != nil {
		return err
	}
	names, err := takeover.Back(ctx, from, to, a.Infof)
	if err != nil {
		return cmdutil.Hint(err, "to continue, run the command again")
	}
	if a.JSON {
		return a.PrintJSON(map[string]any{"services": names})
	}
	if len(names) == 0 {
		a.Infof("no service of this Docker Engine was stopped by skep import")
	}
	return nil
}
