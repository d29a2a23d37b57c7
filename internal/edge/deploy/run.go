package deploy

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/verdict"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/parallel"
)

// CancelTimeout bounds the requests with which an interrupted client cancels its deployment.
const CancelTimeout = 10 * time.Second

// Run has the leader deploy the stack, or joins an identical deployment. It reports the progress until all services are
// written or, with Options.Waits, until the verdict. If ctx ends while services remain, it cancels the deployment, unless
// it has joined it. planID is as for Submit.
func (p *Deployment) Run(ctx context.Context, planID string) error {
	return p.run(ctx, planID, p.o.Waits)
}

// Start is Run without the wait for the verdict, which Wait makes up for.
func (p *Deployment) Start(ctx context.Context) error { return p.run(ctx, "", false) }

// Wait waits for the verdict of a deployment that has been started.
func (p *Deployment) Wait(ctx context.Context) error {
	return p.afterNewSecrets(ctx, p.follower.follow(ctx, true))
}

func (p *Deployment) run(ctx context.Context, planID string, awaitsVerdict bool) error {
	started, err := p.Submit(ctx, planID)
	if err != nil {
		return err
	}
	f := p.newFollower(started)
	p.follower = f
	if p.o.Submitted != nil {
		p.o.Submitted()
	}
	err = f.follow(ctx, awaitsVerdict)
	switch {
	case ctx.Err() != nil && f.record.GetEnded() == nil:
		p.warn(warning.Rollout, p.cancel(ctx, started))
		return fmt.Errorf("%w: %w", ErrInterrupted, context.Cause(ctx))
	case f.record.GetError() != "":
		// The user sees the failure, so status need not report it.
		_, _ = p.skep.CancelDeploymentByID(ctx, p.stack.Name, started.GetId())
	}
	return p.afterNewSecrets(ctx, err)
}

func (p *Deployment) newFollower(started *skepv1.StartDeploymentResponse) *follower {
	return &follower{
		skep: p.skep, stack: p.stack.Name, summaryID: started.GetSummaryId(), timeout: p.o.Timeout,
		newProgress: p.newProgress, print: p.print, hasJoined: started.GetJoined(),
	}
}

// print shows a change or a warning of the leader.
func (p *Deployment) print(m *skepv1.DeploymentMessage) {
	if m.GetKind() == skepv1.DeploymentMessage_KIND_CHANGE {
		p.report("%s", m.GetText())
		return
	}
	p.warn(cmp.Or(warning.Code(m.GetCode()), warning.Other), m.GetText())
}

// cancel cancels the deployment unless the client has joined it, and says what became of it.
func (p *Deployment) cancel(ctx context.Context, started *skepv1.StartDeploymentResponse) string {
	if started.GetJoined() {
		return "the deployment continues, because another client has started it"
	}
	p.warn(warning.Rollout, "canceling the deployment")
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), CancelTimeout)
	defer cancel()
	for {
		_, err := p.skep.CancelDeploymentByID(ctx, p.stack.Name, started.GetId())
		if err == nil {
			break
		}
		if backoff.Sleep(ctx, pollInterval) != nil {
			return fmt.Sprintf("the deployment was not canceled, and may continue: %s\n"+
				"to stop it, deploy other files or run `skep rollback %s`, on any manager", oneLine(err.Error()), p.stack.Name)
		}
	}
	if resp := p.follower.read(ctx); resp != nil {
		p.follower.showMessages(resp.GetDeployment())
	}
	var left []string
	for _, s := range p.stack.Services {
		if p.deployed(s) == nil {
			left = append(left, s.Spec.Name)
		}
	}
	if len(left) == 0 {
		return "all services were already deployed"
	}
	return "the deployment was canceled; not deployed: " + strings.Join(left, ", ")
}

// deployed returns what the leader has recorded when it deployed a service, or nil.
func (p *Deployment) deployed(s compose.Service) *skepv1.DeploymentService {
	if p.follower == nil {
		return nil
	}
	if stored := deployments.ServiceOf(p.follower.record, s.Spec.Name); stored.GetServiceId() != "" {
		return stored
	}
	return nil
}

// ServiceIDs returns the IDs of the deployed services, by their keys in the files.
func (p *Deployment) ServiceIDs() map[string]string {
	ids := map[string]string{}
	for _, s := range p.stack.Services {
		if stored := p.deployed(s); stored != nil {
			ids[s.Key] = stored.GetServiceId()
		}
	}
	return ids
}

// AwaitStart waits until the deployed services have their tasks, without the monitor period.
func (p *Deployment) AwaitStart(ctx context.Context) error {
	return follow(ctx, feedOf(p.docker), watchesOf(slices.Sorted(maps.Values(p.ServiceIDs())), verdict.Started), p.newProgress())
}

// Rollouts returns the rollouts of the deployed services, by their keys in the files. It omits those that it cannot read.
func (p *Deployment) Rollouts(ctx context.Context) map[string]*skepv1.Rollout {
	list := make([]*skepv1.RolloutProgress, len(p.stack.Services))
	parallel.ForEach(p.o.Concurrency, p.stack.Services, func(i int, s compose.Service) {
		if stored := p.deployed(s); stored != nil {
			list[i], _ = p.skep.Rollout(ctx, &skepv1.GetRolloutRequest{ServiceId: stored.GetServiceId(), Id: stored.GetRolloutId()})
		}
	})
	rollouts := map[string]*skepv1.Rollout{}
	for i, progress := range list {
		if progress.GetRollout() != nil {
			rollouts[p.stack.Services[i].Key] = progress.GetRollout()
		}
	}
	return rollouts
}

// Runbook returns the steps to the data from before a deployment that has failed. It is nil if there are none, or if the
// leader does not say.
func (p *Deployment) Runbook(ctx context.Context) *skepv1.Runbook {
	if p.follower == nil {
		return nil
	}
	return p.follower.read(ctx).GetSummary().GetRunbook()
}

// WithRunbook adds a runbook to the error of a deployment. Either may be nil.
func WithRunbook(err error, w *skepv1.Runbook) error {
	if err == nil || w == nil {
		return err
	}
	return fmt.Errorf("%w\n\n%s", err, deployments.RunbookText(w))
}
