package deployer

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/deployments"
	"github.com/skep-dev/skep/internal/core/gitsource"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/rollback"
	"github.com/skep-dev/skep/internal/core/rollout"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/users"
	"github.com/skep-dev/skep/internal/core/variables"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/deploy"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// This file gives every summary a verdict, whether or not its client still waits.

// silenceLimit is how long a client may not report before its deployment counts as interrupted.
const silenceLimit = time.Minute

// errSettled ends a transaction for a summary that has moved on meanwhile.
var errSettled = errors.New("the deployment has another state")

// phase identifies a summary in one of its open states.
type phase struct {
	stack, id, attempt, deploymentID string
	state                            deployments.State
}

func phaseOf(d *skepv1.DeploymentSummary) phase {
	p := phase{stack: d.GetStack(), id: d.GetId(), state: d.GetState(), deploymentID: d.GetDeploymentId()}
	if p.state == deployments.Preparing {
		p.attempt = d.GetAttempt()
	}
	return p
}

// duePhases returns the phases of a stack's summaries that the leader has to end. Those whose services it still updates
// are not due.
func duePhases(s *store.Snapshot, stack string) (list []phase) {
	for _, d := range deployments.Summaries(s, stack) {
		if !deployments.IsOpen(d) {
			continue
		}
		if run := deployments.Find(s, stack, d.GetDeploymentId()); d.GetState() == deployments.Preparing || run == nil || run.GetEnded() != nil {
			list = append(list, phaseOf(d))
		}
	}
	return list
}

// settleAll runs settle for each phase that is due, until ctx ends.
func (d Deployer) settleAll(ctx context.Context) {
	var group sync.WaitGroup
	defer group.Wait()
	settling := map[phase]context.CancelFunc{}
	update := func(s *store.Snapshot, stack string) {
		due := duePhases(s, stack)
		for p, stop := range settling {
			if strings.EqualFold(p.stack, stack) && !slices.Contains(due, p) {
				stop()
				delete(settling, p)
			}
		}
		for _, p := range due {
			if settling[p] == nil {
				work, stop := context.WithCancel(ctx)
				settling[p] = stop
				group.Go(func() { d.settle(work, p) })
			}
		}
	}
	at := d.State.Follow()
	for changed, reset := []*api.Resource(nil), true; ; {
		if reset {
			changed = slices.Collect(at.Snapshot().Below(model.DeploymentHistoryKind))
		}
		for _, r := range changed {
			if stack := deployments.StackOf(r); stack != "" {
				update(at.Snapshot(), stack)
			}
		}
		events, wasReset, err := at.Next(ctx)
		if err != nil {
			return
		}
		changed, reset = nil, wasReset
		for _, e := range events {
			if r, ok := cmp.Or(e.New, e.Old).(*api.Resource); ok {
				changed = append(changed, r)
			}
		}
	}
}

// verdict is how a phase has ended.
type verdict struct {
	state  deployments.State
	reason string
	// run is the leader's deployment, if it is known, and progress the last progress of its rollouts.
	run      *skepv1.Deployment
	progress []string
	outcome  deploy.Outcome
	// down names the services that did not run after the automatic rollbacks.
	down []string
}

// settle ends a phase, unless ctx ends first.
func (d Deployer) settle(ctx context.Context, p phase) {
	v := verdict{state: deployments.Interrupted, reason: "the client has stopped reporting before the leader had the deployment"}
	if p.state == deployments.Preparing {
		d.awaitSilence(ctx, p)
	} else {
		v = d.judge(ctx, p)
	}
	for ctx.Err() == nil {
		err := d.conclude(ctx, p, v)
		if err == nil || errors.Is(err, errSettled) || ctx.Err() != nil {
			return
		}
		d.Log.Warn("cannot store the verdict of a deployment, trying again", slog.String("stack", p.stack), slog.Any("error", err))
		_ = backoff.Sleep(ctx, retryDelay) // the loop checks ctx
	}
}

// awaitSilence waits until the client of a phase has been silent for silenceLimit.
func (d Deployer) awaitSilence(ctx context.Context, p phase) {
	for left := silenceLimit; left > 0 && backoff.Sleep(ctx, left) == nil; {
		left = silenceLimit - time.Since(d.Logs.LastAppend(p.stack, p.id))
	}
}

// judge returns the outcome of a deployment that has ended on the leader, once its rollouts have theirs.
func (d Deployer) judge(ctx context.Context, p phase) verdict {
	run := deployments.Find(d.State.View(), p.stack, p.deploymentID)
	switch {
	case run == nil:
		return verdict{state: deployments.Replaced, reason: "other deployments have followed it"}
	case run.GetStopped() != skepv1.DeploymentSummary_STATE_UNSPECIFIED:
		return verdict{state: run.GetStopped(), reason: run.GetError(), run: run}
	case run.GetError() != "":
		return verdict{state: deployments.Failed, reason: run.GetError(), run: run}
	}
	v := d.awaitRollouts(authz.WithDeployment(ctx, run), run)
	if v.state != deployments.Deployed && d.hasLostAccess(run) { // as a git job does when it restarts
		v = d.awaitRollouts(authz.WithPeer(ctx, "the leader"), run)
	}
	return v
}

func (d Deployer) hasLostAccess(run *skepv1.Deployment) bool {
	_, err := users.AccessOf(d.State.View(), run.GetPerson())
	return err != nil
}

func (d Deployer) awaitRollouts(ctx context.Context, run *skepv1.Deployment) verdict {
	v := verdict{run: run}
	docker, skep, err := d.clients(run)
	if err == nil {
		v.outcome, err = deploy.WaitForRecord(ctx, docker, skep, run, func(lines []string) { v.progress = lines })
	}
	if v.state = deploy.StateOf(err); err != nil {
		v.reason = err.Error()
	}
	return v
}

// conclude stores a verdict. After a failure, it first stops the migrations, and rolls back.
func (d Deployer) conclude(ctx context.Context, p phase, v verdict) (err error) {
	if v.isGivenUp(d.State.View()) {
		if v, err = d.stopJobs(ctx, p, v); err != nil {
			return err
		}
	}
	if v.state == deployments.Failed {
		if v, err = d.rollBack(ctx, p, v); err != nil {
			return err
		}
	}
	mask := variables.MaskOf(variables.Records().Get(d.State.View(), p.stack))
	v.reason = mask.Error(errors.New(v.reason)).Error() // with the note that explains the names
	if err := d.writeLog(ctx, p, mask.Text(v.log())); err != nil {
		return err
	}
	var warnings []string
	for _, m := range v.run.GetMessages() {
		if m.GetKind() == skepv1.DeploymentMessage_KIND_WARNING {
			warnings = append(warnings, mask.Text(m.GetText()))
		}
	}
	for _, text := range v.outcome.Warnings {
		warnings = append(warnings, mask.Text(text))
	}
	return d.change(ctx, p, func(tx *store.Tx, summary *skepv1.DeploymentSummary) error {
		summary.HasCanaries = v.outcome.HasCanaries
		deployments.AddWarnings(summary, warnings)
		deployments.End(tx, summary, v.state, v.reason)
		rollback.NoteBroken(tx.Snapshot(), summary, v.run, v.down)
		deployments.NoteCause(tx.Snapshot(), summary, v.run)
		summary.Cause = mask.Text(summary.GetCause())
		if err := gitsource.NoteLeft(tx, rand.Reader, summary, v.run); err != nil {
			return err
		}
		if err := deployments.AcceptData(tx, rand.Reader, summary, v.run); err != nil {
			return err
		}
		return deployments.MarkRepaired(tx, rand.Reader, summary)
	})
}

// isGivenUp reports whether a deployment has not succeeded, and no other one has taken over its jobs.
func (v verdict) isGivenUp(s *store.Snapshot) bool {
	if v.state == deployments.Replaced && v.run != nil {
		newest := deployments.Summaries(s, v.run.GetStack())
		return len(newest) > 0 && newest[0].GetRollback() != nil
	}
	return v.state == deployments.Failed || v.state == deployments.TimedOut || v.state == deployments.Stopped
}

// stopJobs ends the attempts of a deployment's failed jobs, and adds that to its verdict. A later leader can repeat it.
func (d Deployer) stopJobs(ctx context.Context, p phase, v verdict) (verdict, error) {
	var names []string
	err := d.change(ctx, p, func(tx *store.Tx, _ *skepv1.DeploymentSummary) (err error) {
		names, err = deployments.AbandonJobs(tx, v.run)
		return err
	})
	for _, name := range names {
		if text := rollout.AbandonedText(name); !strings.Contains(v.reason, text) {
			v.reason += "\nservice " + name + ": " + text
		}
	}
	return v, err
}

// change edits the summary of a phase, and fails with errSettled if that phase has ended.
func (d Deployer) change(ctx context.Context, p phase, edit func(*store.Tx, *skepv1.DeploymentSummary) error) error {
	_, err := d.State.Update(ctx, func(tx *store.Tx) error {
		summary := deployments.SummaryOf(tx.Snapshot(), p.stack, p.id)
		if phaseOf(summary) != p {
			return errSettled
		}
		if err := edit(tx, summary); err != nil {
			return err
		}
		return deployments.PutSummary(tx, rand.Reader, summary)
	})
	return err
}

// writeLog stores the log of a deployment that has no client to do so, such as one from the web UI.
func (d Deployer) writeLog(ctx context.Context, p phase, text string) error {
	summary := deployments.SummaryOf(d.State.View(), p.stack, p.id)
	if summary == nil || summary.GetAttempt() != "" {
		return nil
	}
	claim := func(logErr error) error {
		return d.change(ctx, p, func(_ *store.Tx, summary *skepv1.DeploymentSummary) error {
			d.Logs.Claim(summary, logErr)
			return nil
		})
	}
	if err := claim(nil); err != nil {
		return err
	}
	if _, err := d.Logs.Append(summary, 0, []byte(text)); err != nil {
		return claim(err)
	}
	return nil
}

// log returns what a client would have printed.
func (v verdict) log() string {
	var text strings.Builder
	for _, m := range v.run.GetMessages() {
		fmt.Fprintln(&text, m.GetText())
	}
	for _, line := range slices.Concat(v.progress, v.outcome.Warnings, []string{v.reason}) {
		if line != "" {
			fmt.Fprintln(&text, line)
		}
	}
	return text.String()
}
