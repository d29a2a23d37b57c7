package releases

import (
	"cmp"
	"context"
	"crypto/rand"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/rollback"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/rollout"
	"github.com/skep-dev/skep/internal/core/warning"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// This file carries out the plans of core/release/rollback.

// ReturnTo implements skepv1.HistoryServer.
func (h *History) ReturnTo(ctx context.Context, req *skepv1.ReturnToRequest) (*skepv1.ReturnToResponse, error) {
	service, s, err := txn.Read[*api.Service](ctx, h.ops.State(), model.Services, req.GetServiceId())
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	r, err := h.planRollback(ctx, s, rollback.Request{Service: service, Revision: req.GetNumber()}, req.GetOptions())
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	if !req.GetDryRun() && r.Changes() { // a write would hide the last rollback and its cause
		var version *api.Version
		if req.GetServiceVersion() != 0 {
			version = &api.Version{Index: req.GetServiceVersion()}
		}
		if err := h.apply(ctx, r, version); err != nil {
			return nil, wire.ToStatus(err)
		}
	}
	return &skepv1.ReturnToResponse{
		Number: r.Revision, Changes: settingChanges(s, service.GetSpec(), r.Steps[0].Spec), Plan: r.trial, Details: r.details,
		RolloutId: r.rollouts[model.NameOf(service)],
	}, nil
}

// ReturnStackTo implements skepv1.HistoryServer.
func (h *History) ReturnStackTo(ctx context.Context, req *skepv1.ReturnStackToRequest) (*skepv1.ReturnStackToResponse, error) {
	s, err := h.ops.State().Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	r, err := h.planRollback(ctx, s, rollback.Request{Stack: req.GetStack(), Revision: req.GetNumber()}, req.GetOptions())
	if err == nil && !req.GetDryRun() {
		err = checkTrial(r.trial, req)
		if err == nil {
			err = h.apply(ctx, r, nil)
		}
	}
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	return &skepv1.ReturnStackToResponse{Number: r.Revision, Plan: r.trial, Details: r.details, RolloutIds: r.rollouts}, nil
}

// checkTrial fails if a plan is not the one that a request expects, or if the swarm refuses a part of it.
func checkTrial(trial *skepv1.StackPlan, req *skepv1.ReturnStackToRequest) error {
	if req.GetPlanId() != "" && req.GetPlanId() != trial.GetId() {
		return model.Errorf(model.Precondition,
			"plan %s is out of date: stack %s was modified in the meantime. Nothing was changed", req.GetPlanId(), req.GetStack())
	}
	for _, step := range trial.GetSteps() {
		if step.GetAction() == specdiff.PlanRefuse {
			return model.Errorf(model.Precondition, "the swarm refuses %s %s, and nothing was changed: %s",
				step.GetKind(), step.GetName(), step.GetRefusal())
		}
	}
	return nil
}

// plannedRollback is one request for a rollback, with its results.
type plannedRollback struct {
	*rollback.Plan

	request rollback.Request
	options *skepv1.RollbackOptions
	// trial is what the plan does on a copy of the state.
	trial   *skepv1.StackPlan
	details *skepv1.RollbackDetails
	// rollouts has the IDs of those that it has begun or continued, by the names of their services.
	rollouts map[string]uint64
}

func (h *History) planRollback(
	ctx context.Context, s *store.Snapshot, req rollback.Request, options *skepv1.RollbackOptions,
) (*plannedRollback, error) {
	req.Secrets, req.Jobs, req.Accept = options.GetSecrets(), options.GetJobs(), options.GetAccept()
	req.KeepsReplicas = options.GetKeepReplicas()
	plan, err := rollback.For(s, req)
	if err != nil {
		return nil, err
	}
	wanted, notes := &skepv1.PlanStackRequest{Stack: req.Stack, Prune: req.Service == nil}, map[string][]string{}
	for _, step := range plan.Steps {
		notes[step.Name] = step.Notes
		if step.Spec != nil {
			data, err := proto.Marshal(step.Spec)
			if err != nil {
				return nil, err
			}
			wanted.Services = append(wanted.Services, data)
		}
	}
	trial, err := h.Plans.plan(ctx, wanted, true)
	if err != nil {
		return nil, err
	}
	for _, step := range trial.GetSteps() {
		all := append(notes[step.GetName()], step.GetNote())
		step.Note = strings.Join(slices.DeleteFunc(all, func(text string) bool { return text == "" }), "; ")
	}
	for _, kept := range plan.Kept {
		if kept.GetNeedsConsent() {
			trial.Consents = append(trial.Consents, &skepv1.RequiredConsent{Text: deployments.KeptText(kept)})
		}
	}
	details := &skepv1.RollbackDetails{Message: plan.Message, Kept: plan.Kept, Runbook: rollback.RunbookFor(s, req, plan, time.Now())}
	return &plannedRollback{Plan: plan, request: req, options: options, trial: trial, details: details}, nil
}

// apply writes the services of a rollback and its record.
func (h *History) apply(ctx context.Context, r *plannedRollback, version *api.Version) error {
	person, stack := wire.PrincipalOf(ctx), cmp.Or(r.request.Stack, stackname.FromLabel(r.request.Service.GetSpec().GetAnnotations()))
	return h.ops.Restore(ctx, r.Plan, version, func(tx *store.Tx) (err error) {
		if r.request.Service == nil { // also if the rollback changes no service
			why := deployments.Canceled(cmp.Or(person.GetWho(), "a user"), "rolled the stack back")
			if err := deployments.Cancel(tx, rand.Reader, deployments.Records().Get(tx.Snapshot(), stack), why); err != nil {
				return err
			}
		}
		run := r.run(tx.Snapshot())
		run.Stack, run.Person = stack, person
		r.details.SummaryId, err = deployments.RecordRollback(tx, rand.Reader, deployments.Rollback{
			Run: run, Target: &skepv1.RollbackTarget{Service: model.NameOf(r.request.Service), Revision: r.Revision},
			Message: r.Message, Kept: r.Kept, Undone: r.Undone, Restored: r.Restored,
		})
		if r.details.GetSummaryId() != "" {
			r.details.Stack = stack
		}
		return err
	})
}

// run describes a rollback that has been written, and notes its rollouts. Its verdict depends on all services that have
// the target's version, apart from jobs that it does not run.
func (r *plannedRollback) run(after *store.Snapshot) *skepv1.Deployment {
	run := &skepv1.Deployment{Options: &skepv1.DeploymentOptions{Timeout: r.options.GetTimeout()}}
	r.rollouts = map[string]uint64{}
	for _, step := range r.Steps {
		if step.Writes {
			deployments.Report(run, skepv1.DeploymentMessage_KIND_CHANGE, step.Verb()+" service "+step.Name)
		}
		for _, note := range step.Notes {
			deployments.Warn(run, warning.Note, "note: service "+step.Name+": "+note)
		}
		if !step.IsAwaited() {
			continue
		}
		service := after.Service(after.IDByName(model.Services, step.Name))
		current := rollout.CurrentOf(after, service)
		if step.Writes {
			r.rollouts[step.Name] = current.GetId()
		}
		run.Services = append(run.Services, &skepv1.DeploymentService{
			Name: step.Name, ServiceId: service.GetId(), Position: uint32(len(run.GetServices()) + 1), Skipped: !step.Writes,
			RolloutId: current.GetId(), BeganRollout: step.Writes && current.GetFirstSpecVersion() == service.GetSpecVersion().GetIndex(),
		})
	}
	return run
}
