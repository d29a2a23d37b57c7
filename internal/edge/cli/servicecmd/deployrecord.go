package servicecmd

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/deploy"
)

// This file reports a run of `skep deploy` to the summary that `skep deployments` shows.

// startRecording opens the summary of a stack's deployment, unless that has one or is only planned.
func (r *deployRun) startRecording(ctx context.Context, stack, message string) {
	if r.recorder == nil && !r.o.DryRun {
		record := r.o.record
		record.Stack, record.Message = stack, message
		r.recorder = deploy.StartRecorder(ctx, skepclient.New(r.docker), record)
	}
}

// withRecording returns options whose output also goes to the summary.
func (r *deployRun) withRecording(ctx context.Context, o deploy.Options) deploy.Options {
	if r.startRecording(ctx, r.stack.Name, o.Message); r.recorder == nil {
		return o
	}
	r.recorder.SetMask(r.stack.LogMask)
	for _, note := range r.notes {
		_, _ = fmt.Fprintln(r.recorder, note.Text) // it never fails
	}
	newProgress := o.NewProgress
	o.NewProgress = func() deploy.Progress { return r.recorder.Progress(newProgress()) }
	o.Out, o.Err = io.MultiWriter(r.recorder, o.Out), io.MultiWriter(r.recorder, o.Err)
	o.SummaryID = func() string {
		r.recorder.SetWarnings(r.result().WarningDetails)
		return r.recorder.ID()
	}
	return o
}

// finishRecording reports the command's error, which may be nil. It returns that error, and adds why nothing was rolled
// back if the leader has not had the deployment.
func (r *deployRun) finishRecording(ctx context.Context, err error) error {
	if r.recorder == nil {
		return err
	}
	result := r.result()
	state, reason := deploy.StateOf(err), ""
	switch {
	case err != nil && ctx.Err() != nil:
		state = deployments.Stopped
	case err != nil && len(result.Services) == 0:
		state = deploy.StateBeforeChanges(err, r.o.Unattended)
	}
	if state == deployments.Interrupted && r.o.record.ID != "" { // the git job starts again, or ends the summary
		state = skepv1.DeploymentSummary_STATE_UNSPECIFIED
	}
	if err != nil {
		reason = cmdutil.ErrorText(err.Error())
	}
	if commit := r.o.record.Commit; commit != nil && state == deployments.Held { // the error advises a flag of this command
		advice := gitsource.AcceptAdvice(result.Stack, &skepv1.GitStatus{Attempted: commit})
		reason = "the commit needs consent, so nothing was changed. " + advice
	}
	if r.o.Checkout != "" {
		reason, r.output = strings.ReplaceAll(reason, r.o.Checkout+"/", ""), r.recorder.LastLines(gitsource.MaxOutput)
	}
	r.recorder.SetWarnings(result.WarningDetails)
	summary := r.recorder.Finish(ctx, state, reason, deploy.FailureOf(err))
	if text := deployments.RollbackText(summary); err != nil && text != "" && summary.GetDeploymentId() == "" {
		return fmt.Errorf("%w\n%s", err, text)
	}
	return err
}
