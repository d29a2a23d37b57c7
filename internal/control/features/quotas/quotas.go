package quotas

import (
	"context"
	"fmt"
	"io"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/policyedit"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/access/quotas"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// Server manages the resource quotas of stacks. It implements skepv1.LimitsServer.
type Server struct {
	skepv1.UnimplementedLimitsServer

	editor policyedit.Editor
}

// New returns a Server that takes ids from random.
func New(all replica.State, random io.Reader) *Server {
	return &Server{editor: policyedit.New(all, random)}
}

// ListLimits returns the limits of the stacks and the budgets of the teams in the caller's scope.
func (o *Server) ListLimits(ctx context.Context, _ *skepv1.ListLimitsRequest) (*skepv1.ListLimitsResponse, error) {
	s, err := o.editor.State.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	visibility, err := scope.Of(ctx, s.Whole())
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	resp := new(skepv1.ListLimitsResponse)
	for _, q := range quotas.Quotas(s) {
		if visibility.SeesRule(s, q.Team, q.Stack) && (q.Team == "" || visibility.HoldsTeam(users.TeamNamed(s.Policy(), q.Team))) {
			resp.Limits = append(resp.Limits, limitInfo(s, q))
		}
	}
	return resp, nil
}

func limitInfo(s *store.Snapshot, q quotas.Quota) *skepv1.LimitInfo {
	used, problems := quotas.Used(s, q)
	return &skepv1.LimitInfo{Stack: q.Stack, Team: q.Team, Warn: q.Warn, Most: q.Most, Used: used, Problems: problems}
}

// SetLimit changes the limits of a stack or the budget of a team. With DryRun it only reports their effect.
func (o *Server) SetLimit(ctx context.Context, req *skepv1.SetLimitRequest) (*skepv1.LimitInfo, error) {
	result, err := o.editor.Update(ctx, policyedit.Edit{
		Request: req,
		Change:  func(_ *store.Snapshot, p *skepv1.SwarmPolicy) error { return change(p, req) },
	})
	if err != nil {
		return nil, err
	}
	for _, q := range quotas.Quotas(result.After) {
		if info := limitInfo(result.After, q); policyedit.SameScope(info, req) {
			return info, nil
		}
	}
	return &skepv1.LimitInfo{Stack: req.GetStack(), Team: req.GetTeam()}, nil
}

func change(p *skepv1.SwarmPolicy, req *skepv1.SetLimitRequest) (err error) {
	if team := users.TeamNamed(p, req.GetTeam()); team != nil {
		if req.GetStack() != "" {
			return model.Invalidf("limits are for stack %s or for team %s: name only one", req.GetStack(), req.GetTeam())
		}
		team.Budget, err = changed(team.GetBudget(), req)
		team.Warn = req.GetWarn()
		return err
	}
	var old *skepv1.StackLimit
	if i := slices.IndexFunc(p.GetLimits(), func(l *skepv1.StackLimit) bool { return stackname.Same(l.GetStack(), req.GetStack()) }); i >= 0 {
		old = p.GetLimits()[i]
		p.Limits = slices.Delete(p.GetLimits(), i, i+1)
	}
	if req.GetRemove() {
		if old == nil {
			return model.Errorf(model.NotFound, "stack %s has no limits: `skep limit ls` lists the stacks with limits", req.GetStack())
		}
		return nil
	}
	most, err := changed(old.GetMost(), req)
	p.Limits = append(p.Limits, &skepv1.StackLimit{Stack: req.GetStack(), Most: most, Warn: req.GetWarn()})
	return err
}

// changed returns the amounts that result from a request.
func changed(old *skepv1.Amounts, req *skepv1.SetLimitRequest) (*skepv1.Amounts, error) {
	most := new(skepv1.Amounts)
	if req.GetRemove() {
		return most, nil
	}
	proto.Merge(most, old)
	proto.Merge(most, req.GetMost())
	for _, name := range req.GetLift() {
		a, err := quotas.AmountNamed(name)
		if err != nil {
			return nil, err
		}
		if _, set := a.Of(req.GetMost()); set {
			return nil, model.Invalidf("%s: the limit of %s is both set and lifted", teams.Describe(req.GetTeam(), req.GetStack()), a)
		}
		a.Set(most, nil)
	}
	return most, nil
}

// RemoveLimit lifts the limits of a stack.
func (o *Server) RemoveLimit(ctx context.Context, req *skepv1.RemoveLimitRequest) (*skepv1.RemoveLimitResponse, error) {
	_, err := o.editor.Update(ctx, policyedit.Edit{
		Request: req,
		Change: func(_ *store.Snapshot, p *skepv1.SwarmPolicy) error {
			return change(p, &skepv1.SetLimitRequest{Stack: req.GetStack(), Remove: true})
		},
	})
	if err != nil {
		return nil, err
	}
	return new(skepv1.RemoveLimitResponse), nil
}

// Notes explains why a service cannot grow if its stack or team exceeds its limits.
func Notes(s *store.Snapshot, service *api.Service) []string {
	grow := "grow"
	if service.GetSpec().GetGlobal() != nil {
		grow = "grow, nor run on more nodes"
	}
	var notes []string
	for _, q := range quotas.Of(s, model.NameOf(service)) {
		if _, problems := quotas.Used(s, q); len(problems) > 0 {
			notes = append(notes, fmt.Sprintf("the limit of %s lets it shrink, but not %s: %s; an admin can raise the limit (%s)",
				q, grow, health.FewOf(problems), q.Command()))
		}
	}
	return notes
}
