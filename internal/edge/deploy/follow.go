package deploy

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/deployments"
	"github.com/skep-dev/skep/internal/core/verdict"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/edge/compose"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// This file is the client's side of a deployment that the leader runs.

// CancelTimeout bounds the requests with which an interrupted client cancels its deployment.
const CancelTimeout = 10 * time.Second

// Run has the leader deploy the stack, or joins an identical deployment, and reports the progress until all services are
// deployed. If ctx ends before that, it cancels the deployment, unless it has joined it. planID is as for Apply, which Run
// calls if the leader cannot run the deployment.
func (p *Deployment) Run(ctx context.Context, planID string) error {
	if !p.LeaderDeploys() {
		return p.Apply(ctx, planID)
	}
	started, err := p.Submit(ctx, planID)
	if err != nil {
		return err
	}
	f := &follower{Deployment: p, request: &skepv1.GetDeploymentRequest{Stack: p.stack.Name, Id: started.GetId()}, joined: started.GetJoined()}
	if p.o.Submitted != nil {
		p.o.Submitted()
	}
	err = f.follow(ctx)
	switch {
	case ctx.Err() != nil && f.record.GetEnded() == nil:
		f.warn(warning.Rollout, f.interrupted(ctx))
		return fmt.Errorf("%w: %w", ErrInterrupted, context.Cause(ctx))
	case f.record.GetError() != "":
		// The user sees the failure, so status need not report it.
		_, _ = p.skep.CancelDeploymentByID(ctx, p.stack.Name, started.GetId())
	}
	if p.summaryID = started.GetSummaryId(); f.record.GetError() != "" && p.o.Waits && p.IsJudgedByLeader() {
		err = p.awaitSummary(ctx, nil) // a rollback may follow
	}
	return p.afterNewSecrets(err)
}

// follower follows the record of a deployment.
type follower struct {
	*Deployment

	request *skepv1.GetDeploymentRequest
	joined  bool
	record  *skepv1.Deployment // as last seen
	// shown counts the messages that were shown, and show receives the progress of the last wait among them.
	shown int
	show  Progress
}

// follow returns the outcome of the deployment. It outlasts leader changes, but not an outage longer than the timeout.
func (f *follower) follow(ctx context.Context) error {
	if f.o.Streams {
		watch := func(ctx context.Context) iter.Seq2[*skepv1.GetDeploymentResponse, error] {
			return f.skep.WatchDeployment(ctx, f.stack.Name, f.request.GetId())
		}
		for resp, err := range untilSilent(ctx, watch) {
			if err == nil { // otherwise polls take over
				f.observe(resp.GetDeployment())
			}
		}
	}
	for contact := time.Now(); f.record.GetEnded() == nil; {
		resp, err := f.skep.Deployment(ctx, f.request)
		switch {
		case err == nil:
			contact, f.request.Version = time.Now(), resp.GetVersion()
			f.observe(resp.GetDeployment())
			continue
		case !mayPass(err):
			return fmt.Errorf("follow the deployment of stack %s: %w", f.stack.Name, err)
		case time.Since(contact) > cmp.Or(f.o.Timeout, DefaultTimeout):
			return fmt.Errorf("follow the deployment of stack %s: %w\nit continues if the swarm has a leader: deploy again to join it",
				f.stack.Name, err)
		}
		if err := backoff.Sleep(ctx, pollInterval); err != nil {
			return err
		}
	}
	if text := f.record.GetError(); text != "" {
		return errorOf(verdict.Verdict{State: cmp.Or(f.record.GetStopped(), deployments.Failed), Reason: text})
	}
	return nil
}

// observe shows the new messages of a record, and notes the services that it has deployed.
func (f *follower) observe(record *skepv1.Deployment) {
	if f.record == nil && f.joined {
		f.warn(warning.Note, fmt.Sprintf("note: joining the identical deployment that %s has started", record.GetPerson().GetWho()))
	}
	messages := record.GetMessages()
	if last := f.shown - 1; f.show != nil && messages[last].GetText() != f.record.GetMessages()[last].GetText() {
		f.show([]string{messages[last].GetText()})
	}
	for _, m := range messages[f.shown:] {
		switch f.show = nil; m.GetKind() {
		case skepv1.DeploymentMessage_KIND_PROGRESS:
			f.show = f.newProgress()
			f.show([]string{m.GetText()})
		case skepv1.DeploymentMessage_KIND_CHANGE:
			f.report("%s", m.GetText())
		default:
			f.warn(warning.Other, m.GetText())
		}
	}
	f.record, f.shown = record, len(messages)
	f.adopt(record)
}

// adopt notes the services that a record marks as deployed.
func (p *Deployment) adopt(record *skepv1.Deployment) {
	p.order = nil
	for _, stored := range slices.SortedStableFunc(slices.Values(record.GetServices()), func(a, b *skepv1.DeploymentService) int {
		return cmp.Compare(a.GetPosition(), b.GetPosition())
	}) {
		i := slices.IndexFunc(p.stack.Services, func(s compose.Service) bool { return s.Spec.Name == stored.GetName() })
		if i < 0 || stored.GetServiceId() == "" {
			continue
		}
		key := p.stack.Services[i].Key
		p.ids[key], p.order = stored.GetServiceId(), append(p.order, key)
		ready := p.ready[key]
		ready.skipped, ready.rollout, ready.began = stored.GetSkipped(), stored.GetRolloutId(), stored.GetBeganRollout()
	}
}

// interrupted cancels the deployment unless the client has joined it, and says what became of it.
func (f *follower) interrupted(ctx context.Context) string {
	if f.joined {
		return "the deployment continues, because another client has started it"
	}
	f.warn(warning.Rollout, "canceling the deployment")
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), CancelTimeout)
	defer cancel()
	for {
		_, err := f.skep.CancelDeploymentByID(ctx, f.stack.Name, f.request.GetId())
		if err == nil {
			break
		}
		if backoff.Sleep(ctx, pollInterval) != nil {
			return fmt.Sprintf("the deployment was not canceled, and may continue: %s\n"+
				"to stop it, deploy other files or run `skep rollback %s`, on any manager", oneLine(err.Error()), f.stack.Name)
		}
	}
	if resp, err := f.skep.Deployment(ctx, &skepv1.GetDeploymentRequest{Stack: f.stack.Name, Id: f.request.GetId()}); err == nil {
		f.observe(resp.GetDeployment())
	}
	var left []string
	for _, s := range f.stack.Services {
		if f.ids[s.Key] == "" {
			left = append(left, s.Spec.Name)
		}
	}
	if len(left) == 0 {
		return "all services were already deployed"
	}
	return "the deployment was canceled; not deployed: " + strings.Join(left, ", ")
}
