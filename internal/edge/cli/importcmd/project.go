package importcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/client"
	"github.com/spf13/cobra"

	"github.com/skep-dev/skep/internal/core/printable"
	"github.com/skep-dev/skep/internal/edge/cli/adopt"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/takeover"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

// projectOptions are the flags for Compose projects.
type projectOptions struct {
	adopt.Options

	discardChanges bool
}

func (p *projectOptions) addFlags(c *cobra.Command) {
	c.Flags().StringArrayVar(&p.Projects, "project", nil, "move this Compose project, and nothing else (repeatable)")
	c.Flags().StringArrayVarP(&p.Files.Files, "file", "f", nil,
		"compose file of the project, in place of those that its containers name (repeatable)")
	c.Flags().StringArrayVar(&p.Files.EnvFiles, "env-file", nil, "file with the project's variables, in place of .env (repeatable)")
	c.Flags().StringArrayVar(&p.Discard, "discard", nil, "leave the files of this anonymous volume on Docker, as SERVICE:PATH (repeatable)")
	c.Flags().BoolVar(&p.discardChanges, "discard-changes", false,
		"with --project and --back: start the containers on the data that Docker has; this needs no Skep daemon")
}

// check refuses flags that would have no effect.
func (p *projectOptions) check(c *cobra.Command, o importOptions) error {
	given := func(names ...string) string {
		if i := slices.IndexFunc(names, c.Flags().Changed); i >= 0 {
			return names[i]
		}
		return ""
	}
	if len(p.Projects) == 0 {
		if name := given("file", "env-file", "discard", "discard-changes"); name != "" {
			return fmt.Errorf("--%s needs --project", name)
		}
		return nil
	}
	switch name := given("live", "partial", "jobs", "all-images", "node", "with-registry-auth"); {
	case name != "":
		return fmt.Errorf("--%s applies to the services of a swarm, and cannot be combined with --project", name)
	case o.back && (o.StopSource || o.Start):
		return errors.New("--back cannot be combined with --stop-source and --start")
	case o.StopSource != o.Start:
		return errors.New("with --project, use --stop-source and --start together")
	case p.discardChanges && !o.back:
		return errors.New("--discard-changes needs --back")
	case len(p.Projects) > 1 && given("file", "env-file") != "":
		return errors.New("--file and --env-file need a single --project")
	}
	return nil
}

// projectRun is one run of the command for Compose projects.
type projectRun struct {
	a *cmdutil.App
	o importOptions
	// again is the command for the same projects, to which flags can be added.
	again        string
	docker, node adopt.Engine
	status       *statusLine
}

// runProjects moves Compose projects to Skep, or back.
func runProjects(ctx context.Context, a *cmdutil.App, docker string, o importOptions) error {
	p := &o.project
	seen := map[string]bool{}
	p.Projects = slices.DeleteFunc(p.Projects, func(name string) (repeated bool) {
		repeated, seen[name] = seen[name], true
		return repeated
	})
	r := &projectRun{a: a, again: importAgain(a, docker) + p.repeat(), status: newStatusLine(a)}
	p.Files.Env, p.ReplaceVolumes, p.Say, p.Progress = a.Environ(), o.ReplaceVolumes, r.status.say, r.status.progress
	p.Deploy = deploy.Options{Timeout: o.timeout, Err: a.Err, NewProgress: func() deploy.Progress { return a.Live().Show }}
	if !a.JSON {
		p.Deploy.Out = a.Out
	}
	r.o = o
	defer r.close()
	if err := r.connect(ctx, docker); err != nil {
		return err
	}
	if o.back {
		return r.back(ctx)
	}
	return r.adopt(ctx)
}

// repeat returns the flags that select the same projects and files.
func (p *projectOptions) repeat() string {
	var words []string
	add := func(flag string, values []string) {
		for _, value := range values {
			words = append(words, flag, value)
		}
	}
	add("--project", p.Projects)
	add("--file", p.Files.Files)
	add("--env-file", p.Files.EnvFiles)
	return " " + printable.Command(words...)
}

// connect reaches both engines. Only a return that discards the changes can do without Skep.
func (r *projectRun) connect(ctx context.Context, docker string) error {
	from, err := readDocker(ctx, r.a, docker)
	if err != nil {
		return err
	}
	r.docker = adopt.Engine{API: from.API, Info: from.Info}
	to, err := readSkep(ctx, r.a)
	if r.o.project.discardChanges && client.IsErrConnectionFailed(err) && !strings.Contains(err.Error(), "permission denied") {
		return nil
	}
	if err != nil {
		return err
	}
	r.node = adopt.Engine{API: to.API, Info: to.Info}
	if !strings.HasPrefix(from.Host, "unix://") || !strings.HasPrefix(to.Host, "unix://") {
		return errors.New("a Compose project moves within its host: run the command there, with sudo")
	}
	return nil
}

func (r *projectRun) close() {
	for _, api := range []*client.Client{r.docker.API, r.node.API} {
		if api != nil {
			_ = api.Close() // only idle connections
		}
	}
}

// approve shows a plan, and reports whether to carry it out.
func (r *projectRun) approve(steps []takeover.Step, blocked bool) (bool, error) {
	preview := r.o.dryRun || r.a.JSON && !r.o.yes
	if r.a.JSON && (preview || blocked) {
		if err := r.a.PrintJSON(steps); err != nil {
			return false, err
		}
	} else if _, err := showPlan(r.a, steps); err != nil {
		return false, err
	}
	switch {
	case preview:
		return false, nil
	case blocked:
		return false, errors.New("nothing was changed: the lines with `waits` say what to do first")
	}
	err := r.a.Confirm(r.o.yes)
	return err == nil, err
}

func (r *projectRun) adopt(ctx context.Context) error {
	plan, err := adopt.New(ctx, r.docker, r.node, r.o.project.Options)
	if err != nil {
		return err
	}
	if !r.o.Start { // these steps belong to the switch
		plan.Steps = slices.DeleteFunc(plan.Steps, func(s takeover.Step) bool { return s.State == takeover.Start })
	}
	if ok, err := r.approve(plan.Steps, plan.Blocked()); !ok {
		return err
	}
	defer r.status.clear()
	if err := plan.Prepare(ctx); err != nil {
		return cmdutil.Hint(err, "no container was stopped; to continue, run the command again")
	}
	if !r.o.Start {
		var flags []string
		for _, id := range r.o.project.Discard {
			flags = append(flags, "--discard", id)
		}
		flags = append(flags, "--stop-source", "--start")
		r.status.say("\nThe project still runs on Docker. To move it: %s %s", r.again, printable.Command(flags...))
		return r.printSteps(plan.Steps)
	}
	downtime, err := plan.Switch(ctx)
	if err != nil {
		return r.halfDone(ctx, err, "to continue, run the command again; to go back to Docker, run `"+r.again+" --back`")
	}
	r.status.say("\nThe project runs on Skep%s. Turn off whatever runs `docker compose up` for it.", after(downtime))
	for _, deployment := range plan.DeployCommands() {
		r.status.say("From now on, run `%s` in %s.", deployment.Line, deployment.Directory)
	}
	r.status.say("To go back, with all that was written since: %s --back", r.again)
	return r.printSteps(plan.Steps)
}

func (r *projectRun) back(ctx context.Context) error {
	plan, err := adopt.NewReturn(ctx, r.docker, r.node, r.o.project.Options, r.o.project.discardChanges)
	if err != nil {
		return err
	}
	if ok, err := r.approve(plan.Steps, plan.Blocked()); !ok {
		return err
	}
	defer r.status.clear()
	downtime, err := plan.Run(ctx)
	if err != nil {
		return r.halfDone(ctx, err, "to continue, run the command again")
	}
	r.status.say("\nThe containers have started on Docker%s.", after(downtime))
	return r.printSteps(plan.Steps)
}

// halfDone adds to an error that the project may be down. It prints that after an interrupt, whose error is not shown.
func (r *projectRun) halfDone(ctx context.Context, err error, next string) error {
	next = "the project may be DOWN: " + next
	if ctx.Err() == nil {
		return cmdutil.Hint(err, next)
	}
	r.status.clear()
	_, _ = fmt.Fprintln(r.a.Err, next) // a write error cannot be reported
	return err
}

func after(downtime time.Duration) string {
	if downtime == 0 {
		return ""
	}
	return fmt.Sprintf(", after %.1f s of downtime", downtime.Seconds())
}

func (r *projectRun) printSteps(steps []takeover.Step) error {
	if r.a.JSON {
		return r.a.PrintJSON(steps)
	}
	return nil
}
