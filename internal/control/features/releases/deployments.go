package releases

import (
	"cmp"
	"context"
	"fmt"
	"hash/crc32"
	"io"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/deploylogs"
	"github.com/skep-dev/skep/internal/control/deployprogress"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// longPoll is how long GetDeployment waits for a change.
const longPoll = 5 * time.Second

// Deployments stores the deployments that the leader runs. It implements skepv1.DeploymentsServer and has no state.
//
// It does not admit their services: each is checked when it is written, with the permissions that the user has then.
type Deployments struct {
	skepv1.UnimplementedDeploymentsServer

	// Logs stores the logs of deployments. It may be nil.
	Logs *deploylogs.Store
	// Progress has that of the rollouts which deployments wait for. It may be nil.
	Progress *deployprogress.Board

	state  replica.State
	random io.Reader
}

// NewDeployments returns a Deployments that takes IDs from random.
func NewDeployments(state replica.State, random io.Reader) *Deployments {
	return &Deployments{state: state, random: random}
}

// GetDeployment implements skepv1.DeploymentsServer.
func (d *Deployments) GetDeployment(ctx context.Context, req *skepv1.GetDeploymentRequest) (*skepv1.GetDeploymentResponse, error) {
	cursor := d.state.Follow()
	s, err := d.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	expiry := time.NewTimer(longPoll)
	defer expiry.Stop()
	for {
		if req.GetSummaryId() != "" {
			req.Id = deployments.SummaryOf(s, req.GetStack(), req.GetSummaryId()).GetDeploymentId()
		}
		lines, progressed := d.Progress.Get(req.GetId())
		version := versionOf(s, req, lines)
		if version != req.GetVersion() || checkStack(ctx, s, req.GetStack()) != nil {
			return describe(ctx, s, req, lines)
		}
		select {
		case <-ctx.Done():
			return nil, wire.ToStatus(ctx.Err())
		case <-expiry.C:
			return describe(ctx, s, req, lines)
		case <-progressed:
		case <-cursor.Changed():
		}
		if cursor.Drain(); cursor.Snapshot().Index() > s.Index() {
			s = cursor.Snapshot()
		}
	}
}

// versionOf returns a number above zero that changes with the response to a request.
func versionOf(s *store.Snapshot, req *skepv1.GetDeploymentRequest, progress []string) uint64 {
	version := 1 + deployments.Version(s, req.GetStack())
	if req.GetSummaryId() == "" {
		return version
	}
	summaries := deployments.Histories().Resource(s, req.GetStack()).GetMeta().GetVersion().GetIndex()
	return 1 + uint64(crc32.ChecksumIEEE(fmt.Append(nil, version, summaries, progress)))
}

// describe returns the response to a request for a deployment.
func describe(
	ctx context.Context, s *store.Snapshot, req *skepv1.GetDeploymentRequest, progress []string,
) (*skepv1.GetDeploymentResponse, error) {
	stack := req.GetStack()
	if err := checkStack(ctx, s, stack); err != nil {
		return nil, wire.ToStatus(err)
	}
	record, summary := deployments.Find(s, stack, req.GetId()), deployments.SummaryOf(s, stack, req.GetSummaryId())
	if record == nil && summary == nil {
		return nil, wire.ToStatus(model.Errorf(model.NotFound,
			"stack %s has no recent deployment %q: `skep deployments %[1]s` lists the last ones", stack, cmp.Or(req.GetSummaryId(), req.GetId())))
	}
	resp := &skepv1.GetDeploymentResponse{Deployment: record, Version: versionOf(s, req, progress)}
	if record != nil {
		record.Person, record.From, record.Digest = &skepv1.Person{Who: record.GetPerson().GetWho()}, "", ""
	}
	if summary == nil {
		return resp, nil
	}
	visible, err := scope.View(ctx, s)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	resp.Summary, resp.Progress = forCaller(ctx, visible, summary, true), progress
	if len(progress) == 0 || !deployments.IsOpen(summary) {
		resp.Progress = record.GetProgress()
	}
	return resp, nil
}

// CancelDeployment implements skepv1.DeploymentsServer.
func (d *Deployments) CancelDeployment(ctx context.Context, req *skepv1.CancelDeploymentRequest) (*skepv1.CancelDeploymentResponse, error) {
	_, err := d.update(ctx, req.GetStack(), func(tx *store.Tx) error {
		record := deployments.Records().Get(tx.Snapshot(), req.GetStack())
		if req.GetId() != "" && req.GetId() != record.GetId() {
			return nil
		}
		return deployments.Cancel(tx, d.random, record, deployments.Canceled(cmp.Or(wire.PrincipalOf(ctx).GetWho(), "a user"), "stopped it"))
	})
	if err != nil {
		return nil, err
	}
	return new(skepv1.CancelDeploymentResponse), nil
}

// update runs an unrestricted transaction if a stack is in the caller's scope.
func (d *Deployments) update(ctx context.Context, stack string, fn func(*store.Tx) error) (*store.Snapshot, error) {
	after, err := d.state.Update(ctx, func(tx *store.Tx) error {
		if err := checkStack(ctx, tx.Snapshot(), stack); err != nil {
			return err
		}
		return fn(tx)
	})
	return after, wire.ToStatus(err)
}

// checkStack fails unless a name is that of a stack in the caller's scope.
func checkStack(ctx context.Context, s *store.Snapshot, stack string) error {
	if !stackname.Valid(stack) {
		return model.Invalidf("%q is not the name of a stack", stack)
	}
	visibility, err := scope.Of(ctx, s)
	if err == nil && visibility != nil && !visibility.HoldsServicesOf(stack) {
		return visibility.OutsideError("stack", stack)
	}
	return err
}
