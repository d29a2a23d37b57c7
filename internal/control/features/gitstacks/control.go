package gitstacks

import (
	"context"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// ControlGit requests a check, a plan or a deployment of the variables, pauses or resumes the checks, or changes the
// safeguards, for a stack in the caller's scope.
func (o *Server) ControlGit(ctx context.Context, req *skepv1.ControlGitRequest) (*skepv1.GitInfo, error) {
	stack := req.GetStack()
	s, err := o.state.Unscoped().Update(ctx, func(tx *store.Tx) error {
		visible, err := scope.View(ctx, tx.Snapshot())
		if err != nil {
			return err
		}
		r := gitsource.Records().Get(visible, stack)
		if r == nil && req.GetApplyVariables() {
			return model.Errorf(model.NotFound, "stack %s follows no git branch, so the swarm does not have its files: "+
				"its next deployment, as with `skep deploy`, applies the variables", stack)
		} else if r == nil {
			return notFound(stack)
		}
		syncs := r.GetSync()
		if err := control(tx.Snapshot(), r, req); err != nil {
			return err
		}
		if r.GetSync() != syncs {
			r.Requester = wire.PrincipalOf(ctx).GetWho()
		}
		return gitsource.Records().Put(tx, o.random, stack, r)
	})
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return describe(s, gitsource.Records().Get(s, stack)), nil
}

// control applies a request to a record, which must not be stored after an error.
func control(s *store.Snapshot, r *skepv1.GitRecord, req *skepv1.ControlGitRequest) error {
	switch action := req.GetAction(); {
	case req.GetHeldCommit() != "" && !req.GetAccept():
		return model.Invalidf("stack %s: held_commit names the commit to accept: set accept, or leave it out", req.GetStack())
	case countRequests(req) > 1:
		return model.Invalidf("stack %s: an action, a plan, applying the variables, hold and the other settings each need their own request",
			req.GetStack())
	case req.GetDismissLeft():
		gitsource.DismissLeft(r)
		return nil
	case req.GetApplyVariables():
		return gitsource.RequestApply(s, r)
	case req.RollsBack != nil || req.Protect != nil:
		setSafeguards(r, req.RollsBack, req.Protect)
		return nil
	case req.GetPlan():
		r.PlanRequest++
		return nil
	case req.GetHold() != skepv1.ControlGitRequest_HOLD_UNCHANGED:
		r.Hold = req.GetHold() == skepv1.ControlGitRequest_HOLD_ON
		if !r.GetHold() && r.GetStatus().GetState() == skepv1.GitStatus_HELD {
			r.Sync++
		}
		return nil
	case action == skepv1.ControlGitRequest_PAUSE:
		gitsource.Pause(s, r)
		return nil
	case action == skepv1.ControlGitRequest_RESUME:
		gitsource.Resume(r)
		return nil
	case r.GetPaused():
		return model.Errorf(model.Precondition, "stack %s is paused: run `skep git resume %[1]s` first", req.GetStack())
	}
	r.Sync++
	if req.GetAction() == skepv1.ControlGitRequest_FORCE {
		r.ForcedSync = r.GetSync()
	}
	if req.GetSkipBackup() {
		r.SkipBackupSync = r.GetSync()
	}
	if req.GetAccept() {
		return gitsource.Accept(r, req.GetHeldCommit())
	}
	return nil
}

// countRequests counts the parts of a request that exclude each other.
func countRequests(req *skepv1.ControlGitRequest) (n int) {
	for _, isSet := range []bool{
		req.GetAction() != skepv1.ControlGitRequest_SYNC || req.GetAccept() || req.GetSkipBackup(),
		req.GetPlan(), req.GetApplyVariables(), req.GetDismissLeft(),
		req.GetHold() != skepv1.ControlGitRequest_HOLD_UNCHANGED, req.RollsBack != nil || req.Protect != nil,
	} {
		if isSet {
			n++
		}
	}
	return n
}

// setSafeguards changes the settings of a record that are not nil.
func setSafeguards(r *skepv1.GitRecord, rollsBack, protect *bool) {
	if protect != nil {
		r.Protect = *protect
	}
	if rollsBack != nil {
		r.RollsBack = *rollsBack
	}
}
