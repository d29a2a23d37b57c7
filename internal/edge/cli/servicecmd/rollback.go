package servicecmd

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"
	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// rollbackRun is one `skep rollback`.
type rollbackRun struct {
	a      *cmdutil.App
	docker *client.Client

	name    string
	isStack bool
	// revision is zero until a plan has chosen the target, unless the user has.
	revision     uint64
	options      *skepv1.RollbackOptions
	plan, detach bool
	timeout      time.Duration
}

// rollbackAnswer is the response for a service or a stack.
type rollbackAnswer interface {
	GetNumber() uint64
	GetPlan() *skepv1.StackPlan
	GetDetails() *skepv1.RollbackDetails
}

func rollbackCommand(a *cmdutil.App) *cobra.Command {
	r := rollbackRun{a: a, options: new(skepv1.RollbackOptions)}
	c := &cobra.Command{
		Use:   "rollback SERVICE|STACK [REVISION]",
		Short: "Roll back a service or stack to an earlier revision",
		Long: `Roll a service or a stack back to a revision listed by skep history, and wait for the verdict. The default
is the last release that has worked; a restart or a change of the number of tasks is no release. A rollback
that would change nothing fails, and so does one that repeats the last, unless you name a revision.

A rollback restores the image, the settings and the configs. With a revision, it also restores the number of
tasks, unless you give --keep-replicas. It fails if an image is no longer on any node or in the registry. A
stack is rolled back as a whole: services added later are removed, and removed ones are recreated. If the
swarm rejects any part, nothing is changed.

It keeps whatever protects or holds data, and names it:

  - the values of secrets, unless their own rollout has failed or you give --secrets
  - jobs and migrations, unless you give --jobs; the next deployment runs the migrations again
  - a protected service of which only the tag has moved
  - a route's password, allow-list and forward authentication, a port's address, the labels for backups
    and standby copies, and the mounts of a protected service, unless you agree on a terminal or give
    --accept

It restores no data, but prints the steps to do so if the label skep.backup.before-deploy has made a backup
before a migration.`,
		Example: `  skep rollback shop --plan
  skep rollback shop_web 4
  skep rollback shop --secrets`,
		Args: cmdutil.Args(1, 2),
		RunE: func(c *cobra.Command, given []string) (err error) {
			r.name = given[0]
			if len(given) == 2 {
				r.revision, err = parseRevision(given[0], given[1])
				if err != nil {
					return err
				}
			}
			if c.Flags().Changed("timeout") {
				r.options.Timeout = durationpb.New(max(time.Millisecond, r.timeout))
			}
			return r.run(c.Context())
		},
	}
	c.Flags().BoolVar(&r.plan, "plan", false, "show what would change, and change nothing")
	c.Flags().BoolVar(&r.options.Secrets, "secrets", false, "also restore the values that secrets had")
	c.Flags().BoolVar(&r.options.Jobs, "jobs", false, "also restore the jobs and migrations of a stack, which runs them")
	c.Flags().BoolVar(&r.options.KeepReplicas, "keep-replicas", false,
		"with a revision, keep the number of tasks of services that were scaled")
	c.Flags().BoolVar(&r.options.Accept, "accept", false, "also roll back settings that let more clients in, end backups or hide data")
	c.Flags().BoolVarP(&r.detach, "detach", "d", false, "do not wait until the tasks run")
	c.Flags().DurationVar(&r.timeout, "timeout", deploy.DefaultTimeout, "give up waiting after this time")
	return c
}

func (r *rollbackRun) run(ctx context.Context) error {
	done, err := r.start(ctx)
	if err != nil {
		return err
	}
	defer printRunbook(r.a, done.GetDetails().GetRunbook()) // below the progress
	if r.plan || r.detach {
		return nil
	}
	if record := done.GetDetails(); record.GetSummaryId() != "" {
		return deploy.AwaitSummary(ctx, r.docker, record.GetStack(), record.GetSummaryId(), r.a.Live().Show)
	}
	targets, err := r.targets(ctx, done) // the service is in no stack, or nothing was changed
	if err != nil {
		return err
	}
	if len(targets) == 0 {
		return nil
	}
	return deploy.WaitForWithin(ctx, r.docker, targets, r.options.GetTimeout().AsDuration(), r.a.Live().Show)
}

// start prints the plan, and then carries it out unless only that is asked for.
func (r *rollbackRun) start(ctx context.Context) (answer rollbackAnswer, err error) {
	r.isStack, err = isStack(ctx, r.a, r.name)
	if err != nil {
		return nil, err
	}
	r.docker, err = r.a.Manager(ctx)
	if err != nil {
		return nil, err
	}
	answer, err = r.send(ctx, true)
	if err != nil {
		return nil, err
	}
	r.print(answer)
	if !r.plan {
		r.revision, r.options.KeepReplicas = answer.GetNumber(), r.revision == 0
		if err := r.askConsent(ctx, answer.GetPlan()); err != nil {
			return nil, err
		}
		answer, err = r.send(ctx, false)
		if err != nil {
			return nil, err
		}
	}
	if err := r.a.PrintResponse(answer, nil); err != nil {
		return nil, err
	}
	return answer, deploy.Rejection("rollback", answer.GetPlan())
}

// askConsent asks on a terminal whether to return what a plan keeps. If so, it prints the plan that does.
func (r *rollbackRun) askConsent(ctx context.Context, plan *skepv1.StackPlan) (err error) {
	if len(plan.GetConsents()) == 0 || !r.a.Interactive() {
		return nil
	}
	for _, consent := range plan.GetConsents() {
		r.a.Infof("%s", consent.GetText())
	}
	r.options.Accept, err = r.a.Ask("Roll these back too?")
	if err != nil || !r.options.GetAccept() {
		return err
	}
	answer, err := r.send(ctx, true)
	if err == nil {
		r.print(answer)
	}
	return err
}

func (r *rollbackRun) send(ctx context.Context, dryRun bool) (rollbackAnswer, error) {
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	if r.isStack {
		req := &skepv1.ReturnStackToRequest{Stack: r.name, Number: r.revision, DryRun: dryRun, Options: r.options}
		return cmdutil.Send(ctx, r.docker, cmdutil.With((*skepclient.Client).RollBackStack, req))
	}
	req := &skepv1.ReturnToRequest{ServiceId: r.name, Number: r.revision, DryRun: dryRun, Options: r.options}
	return cmdutil.Send(ctx, r.docker, cmdutil.With((*skepclient.Client).RollBackService, req))
}

// print describes a plan.
func (r *rollbackRun) print(answer rollbackAnswer) {
	target := fmt.Sprint("revision ", answer.GetNumber())
	if message := answer.GetDetails().GetMessage(); message != "" {
		target += " (" + message + ")"
	}
	service, isService := answer.(*skepv1.ReturnToResponse)
	switch {
	case !isService:
		r.a.Infof("stack %s, %s:", r.name, target)
		printLines(r.a, answer.GetPlan())
		if answer.GetPlan().GetSupersedes() {
			r.a.Infof("this ends the unfinished deployment of %s; a job that it has started runs on", r.name)
		}
		return
	case len(service.GetChanges()) == 0:
		r.a.Infof("service %s already matches %s", r.name, target)
	default:
		r.a.Infof("service %s, %s:", r.name, target)
	}
	lines, _ := planfmt.Lines(answer.GetPlan())
	if len(lines) == 0 {
		for _, change := range service.GetChanges() {
			r.a.Infof("  %s", planfmt.Change(change))
		}
	}
	for _, line := range lines {
		for _, text := range line.More {
			r.a.Infof("  %s", text)
		}
		if r.plan {
			r.a.Infof("%s", line.Text)
		}
	}
}

// targets returns the rollouts that must succeed: those of all services but the ones that stay, and jobs that do not run.
func (r *rollbackRun) targets(ctx context.Context, done rollbackAnswer) (targets []deploy.Target, _ error) {
	if service, isService := done.(*skepv1.ReturnToResponse); isService {
		s, err := r.docker.ServiceInspect(ctx, r.name, client.ServiceInspectOptions{})
		if err != nil {
			return nil, fmt.Errorf("inspect service %s: %w", r.name, err)
		}
		return []deploy.Target{{ServiceID: s.Service.ID, RolloutID: service.GetRolloutId()}}, nil
	}
	stack, _ := done.(*skepv1.ReturnStackToResponse)
	services, err := r.docker.ServiceList(ctx, client.ServiceListOptions{Filters: deploy.StackFilter(r.name)})
	if err != nil {
		return nil, fmt.Errorf("list the services of stack %s: %w", r.name, err)
	}
	for _, step := range stack.GetPlan().GetSteps() {
		at := slices.IndexFunc(services.Items, func(s swarm.Service) bool { return s.Spec.Name == step.GetName() })
		if at < 0 {
			continue
		}
		s := services.Items[at]
		stays := slices.ContainsFunc(done.GetDetails().GetKept(), func(k *skepv1.KeptService) bool { return k.GetName() == s.Spec.Name })
		isIdleJob := step.GetAction() == specdiff.PlanKeep && (s.JobStatus != nil || s.Spec.Labels[workload.RunOnceLabel] == "true")
		if !stays && !isIdleJob {
			targets = append(targets, deploy.Target{ServiceID: s.ID, RolloutID: stack.GetRolloutIds()[s.Spec.Name]})
		}
	}
	return targets, nil
}
