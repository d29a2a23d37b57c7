package gitstacks

import (
	"cmp"
	"context"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/featurelevel"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/gitsource"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// ControlGit requests a check or a plan, pauses or resumes the checks, or switches holding on or off, for a stack in
// the caller's scope.
func (o *Server) ControlGit(ctx context.Context, req *skepv1.ControlGitRequest) (*skepv1.GitInfo, error) {
	stack := req.GetStack()
	level, _ := feature.SettingLevel(req)
	featurelevel.Await(ctx, o.state.Unscoped(), level)
	s, err := o.state.Unscoped().Update(ctx, func(tx *store.Tx) error {
		visible, err := scope.View(ctx, tx.Snapshot())
		if err != nil {
			return err
		}
		r := gitsource.Records().Get(visible, stack)
		if r == nil {
			return notFound(stack)
		}
		if err := control(tx.Snapshot(), r, req); err != nil {
			return err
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
	case req.GetPlan():
		r.PlanRequest++
		return requireSafeguards(s, r, "plans of commits")
	case req.GetHold() != skepv1.ControlGitRequest_HOLD_UNCHANGED:
		r.Hold = req.GetHold() == skepv1.ControlGitRequest_HOLD_ON
		if !r.GetHold() && r.GetStatus().GetState() == skepv1.GitStatus_HELD {
			r.Sync++
		}
		return requireSafeguards(s, r, "held commits")
	case action == skepv1.ControlGitRequest_PAUSE, action == skepv1.ControlGitRequest_RESUME:
		r.Paused = action == skepv1.ControlGitRequest_PAUSE
		return nil
	case r.GetPaused():
		return model.Errorf(model.Precondition, "stack %s is paused: run `skep git resume %[1]s` first", req.GetStack())
	}
	if r.Sync++; req.GetAction() == skepv1.ControlGitRequest_FORCE {
		r.ForcedSync = r.GetSync()
	}
	if req.GetAccept() {
		return gitsource.Accept(r)
	}
	return nil
}

// requireSafeguards fails if a manager, or the node of a record's job, is too old for a feature of version 1.1.
func requireSafeguards(s *store.Snapshot, r *skepv1.GitRecord, what string) error {
	return cmp.Or(featurelevel.Require(s, feature.LevelSafeguards, what), gitsource.CheckJobLevel(s, r, what))
}
