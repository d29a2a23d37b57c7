package releases

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/deploylogs"
	"github.com/skep-dev/skep/internal/control/features/stackvariables"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/printable"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/release/rollback"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

const (
	// verdictWait is how long a report waits for the leader's verdict.
	verdictWait = 3 * time.Second
	// logTimeout bounds the read of a log from another manager.
	logTimeout = 5 * time.Second
)

// ReportDeployment implements skepv1.DeploymentsServer.
func (d *Deployments) ReportDeployment(ctx context.Context, req *skepv1.ReportDeploymentRequest) (*skepv1.ReportDeploymentResponse, error) {
	if err := deployments.CheckReport(req); err != nil {
		return nil, wire.ToStatus(err)
	}
	cursor := d.state.Follow()
	// The outcome is stored last, so that a reader who sees it has the whole log.
	unfinished := proto.CloneOf(req)
	unfinished.State = skepv1.DeploymentSummary_STATE_UNSPECIFIED
	summary, err := d.report(ctx, unfinished, nil)
	if err != nil {
		return nil, err
	}
	size, logErr := d.Logs.Append(summary, req.GetLogOffset(), req.GetLog())
	if logErr != nil {
		size = req.GetLogOffset() + uint64(len(req.GetLog()))
	}
	if logErr != nil || req.GetState() != unfinished.GetState() {
		summary, err = d.report(ctx, req, logErr)
		if err != nil {
			return nil, err
		}
	}
	wait, cancel := context.WithTimeout(ctx, verdictWait)
	defer cancel()
	isPending := func() bool { // a client that reports its outcome does not wait for a rollback, which may take minutes
		return summary.GetState() == deployments.Deploying && (len(summary.GetRolledBack()) == 0 || req.GetState() == unfinished.GetState())
	}
	for index := d.state.View().Index(); req.GetAwaitVerdict() && isPending(); {
		if _, _, err := cursor.Next(wait); err != nil {
			break
		}
		if cursor.Snapshot().Index() >= index {
			summary = cmp.Or(deployments.SummaryOf(cursor.Snapshot(), req.GetStack(), req.GetId()), summary)
		}
	}
	return &skepv1.ReportDeploymentResponse{LogSize: size, Summary: deployments.Public(summary, true)}, nil
}

// report stores what a report changes in its summary. logErr is why its log could not be written, if so.
func (d *Deployments) report(
	ctx context.Context, req *skepv1.ReportDeploymentRequest, logErr error,
) (summary *skepv1.DeploymentSummary, err error) {
	person := wire.PrincipalOf(ctx)
	_, err = d.update(ctx, req.GetStack(), func(tx *store.Tx) (err error) {
		var commit *skepv1.GitCommit
		connection, _ := gitsource.OfJob(tx.Snapshot(), req.GetStack(), person.GetTask()) // nil for any other caller
		if connection != nil {
			commit = proto.CloneOf(req.GetCommit())
			gitsource.CleanCommit(commit)
		}
		summary, err = deployments.AfterReport(tx, d.random, req, person.GetWho(), commit)
		if err != nil {
			return err
		}
		if connection != nil && deployments.SummaryOf(tx.Snapshot(), req.GetStack(), req.GetId()) == nil {
			summary.AppliesVariables = gitsource.AppliesVariables(tx.Snapshot(), connection, commit)
			if summary.GetAppliesVariables() || gitsource.Requested(connection) {
				summary.Requester = connection.GetRequester()
			}
		}
		d.Logs.Claim(summary, logErr)
		return deployments.PutSummary(tx, d.random, summary)
	})
	return summary, err
}

// ListDeployments implements skepv1.DeploymentsServer.
func (d *Deployments) ListDeployments(ctx context.Context, req *skepv1.ListDeploymentsRequest) (*skepv1.ListDeploymentsResponse, error) {
	s, err := d.view(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	access, err := users.AccessOf(s, wire.PrincipalOf(ctx))
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	list := deployments.Summaries(s, req.GetStack())
	if req.GetStack() == "" {
		for _, h := range deployments.Histories().List(s, "") {
			list = append(list, h.GetSummaries()[:min(1, len(h.GetSummaries()))]...)
		}
	}
	resp := new(skepv1.ListDeploymentsResponse)
	for _, summary := range list {
		resp.Deployments = append(resp.Deployments, forCaller(ctx, s, summary, access.Role.Includes(users.Operator)))
	}
	return resp, nil
}

// forCaller returns a summary as the caller may see it, with its runbook. s is in the caller's scope.
func forCaller(ctx context.Context, s *store.Snapshot, summary *skepv1.DeploymentSummary, isOperator bool) *skepv1.DeploymentSummary {
	summary = deployments.Public(summary, isOperator)
	summary.Runbook = rollback.RunbookOf(s, summary, time.Now())
	if stackvariables.SeesAdvice(ctx, s) {
		deployments.RevealAdvice(s, summary)
	}
	return summary
}

// view returns the state in the caller's scope.
func (d *Deployments) view(ctx context.Context) (*store.Snapshot, error) {
	s, err := d.state.Read(ctx)
	if err != nil {
		return nil, err
	}
	return scope.View(ctx, s)
}

// GetDeploymentLog implements skepv1.DeploymentsServer.
func (d *Deployments) GetDeploymentLog(ctx context.Context, req *skepv1.GetDeploymentLogRequest) (*skepv1.GetDeploymentLogResponse, error) {
	s, err := d.view(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	summary := deployments.SummaryOf(s, req.GetStack(), req.GetId())
	if summary == nil {
		return nil, wire.ToStatus(model.Errorf(model.NotFound,
			"stack %s has no deployment %.40q: `skep deployments %[1]s` lists the last %[3]d",
			req.GetStack(), req.GetId(), deployments.KeptSummaries))
	}
	resp := &skepv1.GetDeploymentLogResponse{Summary: forCaller(ctx, s, summary, true), Attempt: req.GetAttempt(), Offset: req.GetOffset()}
	if summary.GetLogNodeId() == "" {
		return resp, nil
	}
	ctx, cancel := context.WithTimeout(ctx, logTimeout)
	defer cancel()
	log, err := d.Logs.Read(ctx, summary)
	resp.Missing = whyMissing(s.Whole(), summary, err)
	if err != nil {
		return resp, nil
	}
	if log.GetAttempt() != req.GetAttempt() {
		resp.Attempt, resp.Offset = log.GetAttempt(), 0
	}
	// After a change of the leader, the log is shorter until its client has sent it again.
	resp.Text, resp.Offset = printable.Text(deployments.LogText(log, resp.GetOffset())), max(resp.GetOffset(), log.GetSize())
	if stackvariables.SeesAdvice(ctx, s) {
		variables.Reveal(s, req.GetStack(), &resp.Text)
	}
	return resp, nil
}

// whyMissing explains a log that is incomplete, or that could not be read because of err.
func whyMissing(s *store.Snapshot, summary *skepv1.DeploymentSummary, err error) string {
	switch node := s.Node(summary.GetLogNodeId()); {
	case summary.GetLogError() != "":
		return "the log could not be written: " + summary.GetLogError()
	case err == nil, errors.Is(err, deploylogs.ErrGone) && deployments.IsOpen(summary):
		return ""
	case node == nil:
		return "the log is gone: the manager that had it has left the swarm"
	case errors.Is(err, deploylogs.ErrGone):
		return fmt.Sprintf("the log is gone: node %s no longer has it", model.NodeName(node))
	default:
		return fmt.Sprintf("the log is on node %s, which does not respond: try again when it is back", model.NodeName(node))
	}
}
