package deploy

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// AwaitSummary shows the progress of a stack's deployment or rollback until the leader has stored its verdict, which
// includes an automatic rollback. It returns nil for Deployed, and otherwise an error whose StateOf is the verdict.
func AwaitSummary(ctx context.Context, docker *client.Client, stack, summaryID string, show Progress) error {
	f := &follower{
		skep: skepclient.New(docker), stack: stack, summaryID: summaryID,
		newProgress: func() Progress { return show }, print: func(*skepv1.DeploymentMessage) {},
	}
	return f.follow(ctx, true)
}

// follower shows what the leader streams about a deployment.
type follower struct {
	skep             *skepclient.Client
	stack, summaryID string
	// timeout is that of the deployment, which the leader enforces. Here it bounds an outage.
	timeout     time.Duration
	newProgress func() Progress
	// print gets each message that is not the progress of a wait.
	print     func(*skepv1.DeploymentMessage)
	hasJoined bool

	// record is the deployment as last seen, and rollouts the last progress of its rollouts.
	record   *skepv1.Deployment
	rollouts []string
	// showWait receives the progress in the last message, and showRollouts that of the rollouts. Each is nil once other
	// output has followed.
	showWait, showRollouts Progress
}

// follow returns the error of the deployment once that writes no further service, or else once it has its verdict. It
// outlasts leader changes, but not an outage longer than the timeout.
func (f *follower) follow(ctx context.Context, awaitsVerdict bool) error {
	for contact := time.Now(); ; {
		for resp, err := range f.watch(ctx) {
			isLost := err != nil && ctx.Err() == nil && (!mayPass(err) || time.Since(contact) > cmp.Or(f.timeout, DefaultTimeout))
			if isLost {
				return fmt.Errorf("follow the deployment of stack %s: %w\n"+
					"it continues if the swarm has a leader: `skep deployments %[1]s` shows its result", f.stack, err)
			}
			if err != nil {
				break
			}
			contact = time.Now()
			if isDone, err := f.observe(resp, awaitsVerdict); isDone {
				return err
			}
		}
		if backoff.Sleep(ctx, pollInterval) != nil {
			return fmt.Errorf("%w: %w", ErrInterrupted, context.Cause(ctx))
		}
	}
}

func (f *follower) watch(ctx context.Context) iter.Seq2[*skepv1.GetDeploymentResponse, error] {
	return untilSilent(ctx, func(ctx context.Context) iter.Seq2[*skepv1.GetDeploymentResponse, error] {
		return f.skep.WatchSummary(ctx, f.stack, f.summaryID)
	})
}

// read returns the current state of the deployment, or nil.
func (f *follower) read(ctx context.Context) *skepv1.GetDeploymentResponse {
	for resp, err := range f.watch(ctx) {
		if err == nil {
			return resp
		}
	}
	return nil
}

// observe shows what is new in a response. If that ends the wait, it returns the error of the deployment.
func (f *follower) observe(resp *skepv1.GetDeploymentResponse, awaitsVerdict bool) (isDone bool, err error) {
	record, summary := resp.GetDeployment(), resp.GetSummary()
	if f.showRollouts != nil { // their last progress precedes the warnings about them
		f.showProgress(resp.GetProgress())
	}
	f.showMessages(record)
	if !awaitsVerdict && record.GetEnded() != nil {
		if record.GetError() == "" {
			return true, nil
		}
		return true, verdictError{cmp.Or(record.GetStopped(), deployments.Failed), record.GetError()}
	}
	f.showProgress(resp.GetProgress())
	if deployments.IsOpen(summary) || summary.GetState() == deployments.Deployed {
		return !deployments.IsOpen(summary), nil
	}
	return true, verdictError{summary.GetState(), deployments.Explain(summary)}
}

func (f *follower) showProgress(lines []string) {
	if len(lines) == 0 || slices.Equal(lines, f.rollouts) {
		return
	}
	if f.showRollouts == nil {
		f.showRollouts = f.newProgress()
	}
	f.showRollouts(lines)
	f.rollouts = lines
}

// showMessages shows what is new in a record. That is nil if later deployments have displaced it.
func (f *follower) showMessages(record *skepv1.Deployment) {
	if record == nil {
		return
	}
	if f.record == nil && f.hasJoined {
		text := fmt.Sprintf("note: joining the identical deployment that %s has started", record.GetPerson().GetWho())
		f.print(&skepv1.DeploymentMessage{Kind: skepv1.DeploymentMessage_KIND_WARNING, Code: string(warning.Note), Text: text})
	}
	shown, messages := f.record.GetMessages(), record.GetMessages()
	if len(messages) < len(shown) { // the response of a former leader
		return
	}
	if last := len(shown) - 1; f.showWait != nil && messages[last].GetText() != shown[last].GetText() {
		f.showWait([]string{messages[last].GetText()})
	}
	for _, m := range messages[len(shown):] {
		f.showWait, f.showRollouts = nil, nil
		if m.GetKind() != skepv1.DeploymentMessage_KIND_PROGRESS {
			f.print(m)
			continue
		}
		f.showWait = f.newProgress()
		f.showWait([]string{m.GetText()})
	}
	f.record = record
}
