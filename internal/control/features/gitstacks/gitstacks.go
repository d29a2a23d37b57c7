// Package gitstacks serves `skep git`: it stores which branch a stack follows, creates the job that does so, and takes
// that job's reports. It remembers only the recent requests of webhooks, and never contacts a repository.
package gitstacks

import (
	"context"
	"io"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/stackvariables"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// Server implements skepv1.GitServer.
type Server struct {
	skepv1.UnimplementedGitServer

	state    txn.State
	services api.ControlServer
	random   io.Reader
	wakes    wakeThrottle
}

// New returns a Server that manages its jobs through services, and takes IDs and keys from random.
func New(all replica.State, services api.ControlServer, random io.Reader) *Server {
	return &Server{state: txn.New(all), services: services, random: random}
}

func notFound(stack string) error {
	return model.Errorf(model.NotFound, "stack %s follows no git branch: `skep git ls` lists those that do", stack)
}

func describe(s *store.Snapshot, r *skepv1.GitRecord) *skepv1.GitInfo {
	info := gitsource.Describe(s, r)
	info.PublicKey = publicKey(r)
	if status := info.GetStatus(); status != nil {
		status.Output = gitsource.Details(status) // the output includes the warnings
	}
	return info
}

// ListGit describes one stack that follows a branch, or all in the caller's scope.
func (o *Server) ListGit(ctx context.Context, req *skepv1.ListGitRequest) (*skepv1.ListGitResponse, error) {
	s, err := o.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	records := []*skepv1.GitRecord{gitsource.Records().Get(s, req.GetStack())}
	if req.GetStack() == "" {
		records = gitsource.Records().List(s, "")
	} else if records[0] == nil {
		return nil, wire.ToStatus(notFound(req.GetStack()))
	}
	access, err := users.AccessOf(s, wire.PrincipalOf(ctx))
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	resp := new(skepv1.ListGitResponse)
	for _, r := range records {
		info := describe(s, r)
		if plan := info.GetStatus().GetPlan(); plan != nil && !access.Role.ReadsValues() {
			plan.Text, plan.MissingGrants = "", nil // they have commands, and the values of stored variables
		}
		if stackvariables.SeesAdvice(ctx, s) {
			revealAdvice(s, info)
		}
		resp.Stacks = append(resp.Stacks, info)
	}
	return resp, nil
}

// revealAdvice puts the values of stored variables into the commands that a status advises.
func revealAdvice(s *store.Snapshot, info *skepv1.GitInfo) {
	status := info.GetStatus()
	if status == nil {
		return
	}
	texts := []*string{&info.Summary, &status.Error, &status.Output}
	if plan := status.GetPlan(); plan != nil {
		texts = append(texts, &plan.Error, &plan.Text)
	}
	if apply := status.GetApply(); apply != nil {
		texts = append(texts, &apply.Error)
	}
	for _, w := range slices.Concat(status.GetWarnings(), status.GetPlan().GetWarnings()) {
		texts = append(texts, &w.Text)
	}
	variables.Reveal(s, info.GetSource().GetStack(), texts...)
}

// ReportGit stores the status that the job of a stack reports.
func (o *Server) ReportGit(ctx context.Context, req *skepv1.ReportGitRequest) (*skepv1.ReportGitResponse, error) {
	_, err := o.state.Unscoped().Update(ctx, func(tx *store.Tx) error {
		r, err := gitsource.OfJob(tx.Snapshot(), req.GetStack(), wire.PrincipalOf(ctx).GetTask())
		if err != nil {
			return err
		}
		was, status := r.GetStatus(), new(skepv1.GitStatus)
		proto.Merge(status, req.GetStatus())
		gitsource.Clean(status)
		status.ChangedAt, status.DeployedMessage = was.GetChangedAt(), was.GetDeployedMessage()
		if status.GetState() != was.GetState() || status.GetAttempted().GetId() != was.GetAttempted().GetId() {
			status.ChangedAt = timestamppb.New(tx.Now())
			if status.GetState() == skepv1.GitStatus_DEPLOYED {
				status.DeployedMessage = gitsource.CurrentMessage(tx.Snapshot(), req.GetStack())
			}
		}
		gitsource.ConcludeTrial(r, status)
		r.Status = status
		gitsource.ExpireAcceptance(r)
		gitsource.ExpireApply(r)
		return gitsource.Records().Put(tx, o.random, req.GetStack(), r)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return new(skepv1.ReportGitResponse), nil
}
