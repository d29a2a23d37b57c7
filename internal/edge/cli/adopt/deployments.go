package adopt

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/internal/edge/cli/takeover"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/edge/planfmt"
)

// prepareDeployment returns the deployment of a project once the swarm has accepted its plan, and has a node for each
// of its services. It changes nothing. With pin, services that have volumes are constrained to this node.
func (a *Adoption) prepareDeployment(ctx context.Context, p *project, o deploy.Options, pin bool) (*deploy.Deployment, error) {
	stack, err := compose.Load(ctx, p.files) // a deployment modifies its stack
	if err != nil {
		return nil, err
	}
	o.Resolve, o.NoBuild, o.NoCopyFiles, o.Waits = deploy.ResolveNever, true, true, true
	o.Adopt = &deploy.Adoption{
		NodeID: a.node.Info.Swarm.NodeID, IsFirst: !a.deployed[p.name], Aliases: p.aliases, Digests: a.registryDigests(p), PinVolumes: pin,
		Socket: a.socket(), Running: p.running,
	}
	for _, s := range p.adopted() {
		o.Only = append(o.Only, s.Key)
	}
	d := deploy.New(a.node.API, a.skep, stack, o)
	if err := d.Prepare(ctx); err != nil {
		return nil, stack.Mask.Error(err)
	}
	planned, err := d.Plan(ctx)
	if err == nil {
		err = d.Check(planned, "")
	}
	for _, step := range planned.GetSteps() {
		if lines := planfmt.Unplaced(step); err == nil && len(lines) > 0 {
			err = fmt.Errorf("%s %s: %s", step.GetKind(), step.GetName(), strings.Join(lines, "; "))
		}
	}
	return d, stack.Mask.Error(err)
}

// hasOtherNodes reports whether a task could start on another node, which would not have its volumes.
func (a *Adoption) hasOtherNodes() bool { return a.node.Info.Swarm.Nodes > 1 }

// tryDeployments adds what the swarm would refuse to the plan. Prepare checks that again, once all networks exist.
func (a *Adoption) tryDeployments(ctx context.Context) error {
	for _, p := range a.projects {
		if len(p.adopted()) == 0 || len(a.networks) > 0 {
			continue
		}
		if _, err := a.prepareDeployment(ctx, p, deploy.Options{}, a.hasOtherNodes()); err != nil {
			a.add(takeover.Waits, "project", p.name, "%s", strings.ReplaceAll(err.Error(), "\n", "; "))
		}
	}
	return ctx.Err()
}

// deployAll deploys the projects, and waits until they run. It returns when the last task began to.
func (a *Adoption) deployAll(ctx context.Context) (up time.Time, _ error) {
	if err := a.startProjects(ctx); err != nil {
		return up, err
	}
	for _, p := range a.projects {
		tasks, err := a.node.API.TaskList(ctx, client.TaskListOptions{Filters: deploy.StackFilter(p.name)})
		if err != nil {
			return up, fmt.Errorf("list the tasks of %s: %w", p.name, err)
		}
		for _, t := range tasks.Items {
			if t.Status.State == swarm.TaskStateRunning && t.Status.Timestamp.After(up) {
				up = t.Status.Timestamp
			}
		}
	}
	return up, nil
}

// headStart bounds the wait for the tasks of a project before the next one is deployed. They may need that one after all.
const headStart = 30 * time.Second

// startProjects deploys the projects in their order. One that fails may only have started before another that it needs,
// so it gets a second attempt once that runs.
func (a *Adoption) startProjects(ctx context.Context) error {
	errs := make([]error, len(a.deployments))
	for i, d := range a.deployments { // the failure of one must not keep the others down
		errs[i] = d.Start(ctx)
		if errs[i] == nil && i < len(a.deployments)-1 {
			limited, cancel := context.WithTimeout(ctx, headStart)
			_ = d.AwaitStart(limited) // Wait judges the project
			cancel()
		}
	}
	for i, d := range a.deployments {
		if errs[i] == nil {
			errs[i] = d.Wait(ctx)
		}
	}
	for i, p := range a.projects {
		if errs[i] != nil && slices.Contains(errs, nil) && ctx.Err() == nil {
			a.o.Say("project %s may have started before another that it needs: waiting for it again", p.name)
			errs[i] = a.deployAgain(ctx, p)
		}
		errs[i] = p.stack.Mask.Error(errs[i])
	}
	return errors.Join(errs...)
}

// deployAgain creates the services that a project still lacks, and waits for all. It restarts none.
func (a *Adoption) deployAgain(ctx context.Context, p *project) error {
	d, err := a.prepareDeployment(ctx, p, a.o.Deploy, a.hasOtherNodes())
	if err != nil {
		return err
	}
	return d.Run(ctx, "")
}

// unpin removes the constraints that the first deployment needed. The swarm has recorded where the volumes are by now, and
// no task restarts.
func (a *Adoption) unpin(ctx context.Context) error {
	for _, p := range a.projects {
		d, err := a.prepareDeployment(ctx, p, deploy.Options{Timeout: a.o.Deploy.Timeout}, false)
		if err == nil {
			err = d.Start(ctx)
		}
		if err != nil {
			return fmt.Errorf("remove the temporary constraints of %s: %w", p.name, err)
		}
	}
	return nil
}
