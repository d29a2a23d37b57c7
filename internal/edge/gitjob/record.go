package gitjob

import (
	"context"
	"crypto/rand"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
)

// This file opens the summary of a deployment, and ends it if `skep deploy` has not. That command reports the log.

const (
	// recordTimeout bounds each of these steps. A deployment does not depend on its summary.
	recordTimeout = 10 * time.Second
	// maxRecordedError bounds the error in a report, in bytes.
	maxRecordedError = 2 << 10
)

// summaryClient is the part of the API for summaries.
type summaryClient interface {
	ReportDeployment(ctx context.Context, req *skepv1.ReportDeploymentRequest) (*skepv1.ReportDeploymentResponse, error)
	ListDeployments(ctx context.Context, stack string) (*skepv1.ListDeploymentsResponse, error)
}

func newID() string { return strings.ToLower(rand.Text()) }

// openSummary returns the ID of a new summary for a commit.
func (j *job) openSummary(ctx context.Context, commit *skepv1.GitCommit) string {
	req := &skepv1.ReportDeploymentRequest{
		Stack: j.order.GetRecord().GetSource().GetStack(), Id: newID(), Attempt: newID(), Message: gitsource.Message(commit), Commit: commit,
	}
	j.record(ctx, func(ctx context.Context) error {
		_, err := j.summaries.ReportDeployment(ctx, req)
		return err
	})
	return req.GetId()
}

// endSummary gives a summary the error of its deployment, unless it has a verdict or the leader has the deployment.
func (j *job) endSummary(ctx context.Context, stack, id string, o outcome) {
	if id == "" || o.Error == "" || ctx.Err() != nil { // the next task of the job continues the summary
		return
	}
	j.record(ctx, func(ctx context.Context) error {
		list, err := j.summaries.ListDeployments(ctx, stack)
		at := slices.IndexFunc(list.GetDeployments(), func(d *skepv1.DeploymentSummary) bool {
			return d.GetId() == id && d.GetState() == deployments.Preparing
		})
		if at < 0 {
			return err
		}
		_, err = j.summaries.ReportDeployment(ctx, &skepv1.ReportDeploymentRequest{
			Stack: stack, Id: id, Attempt: list.GetDeployments()[at].GetAttempt(), // another one would replace the log
			State: summaryState(o), Error: strings.ToValidUTF8(o.Error[:min(len(o.Error), maxRecordedError)], ""),
		})
		return err
	})
}

// leadersVerdict returns a summary that the leader has ended, as it does while the job restarts, or nil.
func (j *job) leadersVerdict(ctx context.Context, id string) (ended *skepv1.DeploymentSummary) {
	if id == "" {
		return nil
	}
	j.record(ctx, func(ctx context.Context) error {
		list, err := j.summaries.ListDeployments(ctx, j.order.GetRecord().GetSource().GetStack())
		for _, d := range list.GetDeployments() {
			if d.GetId() == id && d.GetDeploymentId() != "" && !deployments.IsOpen(d) && d.GetState() != deployments.Interrupted {
				ended = d
			}
		}
		return err
	})
	return ended
}

// summaryState returns the verdict for a deployment that has failed before the leader had it.
func summaryState(o outcome) deployments.State {
	switch state := judge(o); {
	case state == skepv1.GitStatus_HELD:
		return deployments.Held
	case state == skepv1.GitStatus_WAITING:
		return deployments.Waiting
	case o.Transient:
		return deployments.Interrupted
	case o.Changed:
		return deployments.Failed
	}
	return deployments.Refused
}

// record repeats a request about a summary for at most recordTimeout.
func (j *job) record(ctx context.Context, request func(ctx context.Context) error) {
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	_ = j.retry(ctx, request) // which logs why it has failed
}
