package deploy

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/deployments"
	"github.com/skep-dev/skep/internal/core/verdict"
)

// This file waits for the verdict that the leader stores. The client's own watches then only show the progress.

const (
	// summaryInterval is the longest time between two reads of a summary. They are more frequent once the progress has ended.
	summaryInterval = 2 * time.Second
	// progressLag is how long the progress may take to show what the leader has already judged.
	progressLag = time.Second
)

// AwaitSummary shows the progress of some rollouts until the leader has stored the verdict of a stack's summary, which
// includes an automatic rollback. It returns nil for Deployed, and otherwise an error whose StateOf is the verdict. It
// outlasts leader changes, but not an outage longer than DefaultTimeout.
func AwaitSummary(ctx context.Context, docker *client.Client, stack, summaryID string, targets []Target, show Progress) error {
	return summaryWait{from: feedOf(docker), stack: stack, id: summaryID, watches: watchesFor(targets), show: show}.run(ctx)
}

// IsJudgedByLeader reports whether Run has left the verdict to the leader, which also checks the routes.
func (p *Deployment) IsJudgedByLeader() bool { return p.summaryID != "" }

func (p *Deployment) awaitSummary(ctx context.Context, watches []*watch) error {
	return summaryWait{
		from: p.newFeed(), stack: p.stack.Name, id: p.summaryID, timeout: p.o.Timeout, watches: watches, show: p.newProgress(),
	}.run(ctx)
}

// summaryWait is one wait for a summary.
type summaryWait struct {
	from      *feed
	stack, id string
	// timeout is that of the deployment, which the leader enforces. Here it bounds an outage and the progress.
	timeout time.Duration
	watches []*watch
	show    Progress
}

func (s summaryWait) run(ctx context.Context) error {
	// The watches and lines belong to the goroutine until it has closed shown.
	var lines []string
	shown := make(chan struct{})
	showing, stop := context.WithCancel(ctx)
	defer stop()
	go func() {
		defer close(shown)
		if len(s.watches) > 0 {
			_ = followWithin(showing, s.timeout, s.from, s.watches, func(next []string) { lines = next; s.show(next) }) // the leader judges
		}
	}()
	d, err := s.poll(ctx, shown, func(rollback string) { s.show(append(slices.Clip(lines), rollback)) })
	lag := time.AfterFunc(progressLag, stop)
	defer lag.Stop()
	switch <-shown; {
	case err == nil:
		return errorOf(verdict.Verdict{State: d.GetState(), Reason: deployments.Explain(d)})
	case ctx.Err() != nil:
		return timeoutError(ctx, s.watches)
	}
	return err
}

// poll returns the summary once it has ended. After shown is closed, it passes on a rollback in progress.
func (s summaryWait) poll(ctx context.Context, shown <-chan struct{}, showRollback func(string)) (*skepv1.DeploymentSummary, error) {
	for contact, delay := time.Now(), summaryInterval; ; delay = min(2*delay, summaryInterval) {
		switch d, err := s.read(ctx); {
		case err == nil && d == nil:
			return nil, fmt.Errorf("stack %s no longer has deployment %.8s: `skep deployments %[1]s` lists the later ones", s.stack, s.id)
		case err == nil && !deployments.IsOpen(d):
			return d, nil
		case err == nil:
			if contact = time.Now(); shown == nil && len(d.GetRolledBack()) > 0 {
				showRollback(deployments.RollbackText(d))
			}
		case !mayPass(err) || time.Since(contact) > cmp.Or(s.timeout, DefaultTimeout):
			return nil, fmt.Errorf("wait for the deployment of stack %s: %w\n`skep deployments %[1]s` shows its result", s.stack, err)
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-shown:
			shown, delay = nil, minPollInterval/2
		case <-time.After(delay):
		}
	}
}

// read returns the summary, or nil if the stack no longer has it.
func (s summaryWait) read(ctx context.Context) (*skepv1.DeploymentSummary, error) {
	ctx, cancel := context.WithTimeout(ctx, maxSilence)
	defer cancel()
	list, err := s.from.skep.ListDeployments(ctx, s.stack)
	for _, d := range list.GetDeployments() {
		if d.GetId() == s.id {
			return d, nil
		}
	}
	return nil, err
}
