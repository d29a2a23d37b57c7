package gitjob

import (
	"context"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/warning"
)

// attempt is one deployment of a commit, whose child process runs beside the job's loop.
type attempt struct {
	// sync is the last request for a check that its end completes.
	sync uint64
	// inherited are the warnings about data that an unfinished attempt has hidden, and that no later plan repeats.
	inherited []warning.Warning
	cancel    context.CancelFunc
	// ended is closed once outcome is set.
	ended   chan struct{}
	outcome outcome
}

func (a *attempt) hasEnded() bool {
	select {
	case <-a.ended:
		return true
	default:
		return false
	}
}

// stop ends the child process. The leader continues its deployment until it gets another one.
func (a *attempt) stop() {
	a.cancel()
	<-a.ended
}

// begin deploys a commit in place of the active attempt, if any. It returns when the new attempt has ended or only
// waits for the leader, and fails only when ctx ends.
func (j *job) begin(ctx context.Context, f fetched) error {
	r, status := j.order.GetRecord(), j.status
	request := deployRequest{source: r.GetSource(), fetched: f, force: j.isForced(), skipBackup: j.skipsBackup()}
	isRetry := j.isRetry(f)
	j.replace(f.Commit)
	if !isRetry {
		status.SummaryId = j.openSummary(ctx, f.Commit)
	}
	a := &attempt{sync: r.GetSync(), inherited: j.unfinishedWarnings(f), ended: make(chan struct{})}
	j.noteAttempt(f, a.inherited)
	request.accept, request.summaryID = gitsource.MayHideData(r, status), status.GetSummaryId()
	j.logf("deploying %s", gitsource.Message(f.Commit))
	if status.GetState() == skepv1.GitStatus_DEPLOYING || !isRetry {
		if err := j.report(ctx); err != nil {
			return err
		}
	}
	submitted := make(chan []warning.Warning, 1) // the child sends at most once
	request.submitted = func(list []warning.Warning) { submitted <- list }
	child, cancel := context.WithCancel(ctx)
	j.active, a.cancel = a, cancel
	go func() {
		defer close(a.ended)
		defer cancel()
		a.outcome = j.deployAndRecord(child, request)
	}()
	select {
	case list := <-submitted:
		j.setState(skepv1.GitStatus_DEPLOYING)
		status.Error, status.Output = "", ""
		status.Warnings = warning.ToProto(warning.Union(list, a.inherited))
	case <-a.ended:
		if ctx.Err() == nil {
			j.conclude()
		}
	}
	return ctx.Err()
}

// isRetry reports whether the next attempt repeats the last one without a user's request, and so continues its summary.
func (j *job) isRetry(f fetched) bool {
	r, status := j.order.GetRecord(), j.status
	isSame := f.Commit.GetId() == status.GetAttempted().GetId() && r.GetGeneration() == status.GetGeneration()
	if !isSame || status.GetSummaryId() == "" || j.active != nil {
		return false
	}
	// An earlier task of the job has left its request unanswered.
	return status.GetState() == skepv1.GitStatus_DEPLOYING || !gitsource.Requested(r) && status.GetState() != skepv1.GitStatus_HELD
}

// replace ends the active attempt, if any, in favor of a commit.
func (j *job) replace(next *skepv1.GitCommit) {
	if j.active != nil && j.active.hasEnded() {
		j.conclude()
	}
	if j.active != nil {
		j.active.stop()
		if j.status.GetAttempted().GetId() != next.GetId() { // the success of another commit must not answer its requests
			j.status.Synced = j.active.sync
		}
		j.active = nil
	}
	switch last := j.status.GetAttempted(); {
	case j.status.GetState() == skepv1.GitStatus_DEPLOYED:
		j.status.Replaced = nil
	case j.status.GetState() == skepv1.GitStatus_DEPLOYING && last.GetId() != next.GetId():
		j.status.Replaced = last
		j.logf("commit %s is replaced by %s", gitsource.ShortID(last), gitsource.ShortID(next))
	}
}

// unfinishedWarnings returns the warnings about data of the last attempt, if the next one takes over from it.
func (j *job) unfinishedWarnings(f fetched) []warning.Warning {
	state := j.status.GetState()
	isRetry := state == skepv1.GitStatus_RETRYING && f.Content == j.status.GetContent()
	hasInherited := j.status.GetReplaced() != nil && (state == skepv1.GitStatus_RETRYING || state == skepv1.GitStatus_WAITING)
	if !isRetry && !hasInherited && state != skepv1.GitStatus_DEPLOYING {
		return nil
	}
	return warning.Filter(gitsource.Warnings(j.status), warning.Warning.NeedsConsent)
}

// noteAttempt records the start of an attempt. A commit that waits or is held keeps that state until the leader has its
// deployment, so that the time of the state and its notification last.
func (j *job) noteAttempt(f fetched, inherited []warning.Warning) {
	r, status := j.order.GetRecord(), j.status
	isNew := f.Content != status.GetContent()
	status.Attempted, status.Content, status.Generation, status.Variables = f.Commit, f.Content, r.GetGeneration(), j.order.GetVariables()
	isHeld := status.GetState() == skepv1.GitStatus_HELD
	isAccepted := isHeld && gitsource.MayHideData(r, status)
	if isNew || isAccepted {
		status.Attempts, status.Error, status.Output = 0, "", ""
	}
	if isPostponed := isHeld || status.GetState() == skepv1.GitStatus_WAITING; isNew || isAccepted || !isPostponed {
		status.State, status.Warnings = skepv1.GitStatus_DEPLOYING, warning.ToProto(inherited)
	}
	status.Attempts++
}

// setState changes the state of an attempt. The frequent attempts of a wait do not count for the backoff after it.
func (j *job) setState(state skepv1.GitStatus_State) {
	if j.status.GetState() == skepv1.GitStatus_WAITING && state != skepv1.GitStatus_WAITING {
		j.status.Attempts = 1
	}
	j.status.State = state
}

// conclude records the outcome of the active attempt, which must have ended.
func (j *job) conclude() {
	a, status := j.active, j.status
	j.active, j.attempted = nil, time.Now()
	j.setState(judge(a.outcome))
	status.Error, status.Output, status.Synced = a.outcome.Error, "", a.sync
	status.Warnings = warning.ToProto(warning.Union(a.outcome.WarningDetails, a.inherited))
	switch status.GetState() {
	case skepv1.GitStatus_DEPLOYED:
		status.Attempts, status.Deployed = 0, status.GetAttempted()
		j.logResult("deployed "+gitsource.ShortID(status.GetAttempted()), "")
		return
	case skepv1.GitStatus_HELD:
		status.Attempts = 0
		if causes := warning.Filter(a.outcome.WarningDetails, warning.Warning.NeedsConsent); len(causes) > 0 {
			status.Error = causes[0].Message()
		}
	case skepv1.GitStatus_FAILED:
		status.Attempts, status.Output = 0, a.outcome.Output
	case skepv1.GitStatus_WAITING:
	default:
		status.Output = a.outcome.Output
	}
	j.logResult(gitsource.Verdict(status), status.GetError())
}

// logResult logs the verdict on an attempt. Its cause may quote a build, so that is left to the summary, if it has one.
func (j *job) logResult(verdict, cause string) {
	switch id := j.status.GetSummaryId(); {
	case id != "":
		j.logf("%s: see `skep deployments %s %s`", verdict, j.order.GetRecord().GetSource().GetStack(),
			deployments.ShortID(&skepv1.DeploymentSummary{Id: id}))
	case cause != "":
		j.logf("%s: %s", verdict, cause)
	default:
		j.logf("%s", verdict)
	}
}

// judge returns the state of a commit after an attempt. A failure before any change has disturbed nothing, and its
// cause may be outside the commit, so it is tried again.
func judge(o outcome) skepv1.GitStatus_State {
	switch {
	case o.Error == "":
		return skepv1.GitStatus_DEPLOYED
	case o.Reason == deployments.NeedsConsent:
		return skepv1.GitStatus_HELD
	case o.Reason == deployments.ImageUnavailable, o.Reason == deployments.JobRunning:
		return skepv1.GitStatus_WAITING
	case o.isRefused, o.Changed && !o.Transient:
		return skepv1.GitStatus_FAILED
	}
	return skepv1.GitStatus_RETRYING
}
