package teamadmin

import (
	"context"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/policyedit"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/access/quotas"
	"github.com/skep-dev/skep/internal/core/access/swarmpolicy"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/constraint"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// ChangeTeam creates, changes or removes a team.
func (o *Server) ChangeTeam(ctx context.Context, req *skepv1.ChangeTeamRequest) (*skepv1.PolicyPlan, error) {
	result, err := o.editor.Update(ctx, policyedit.Edit{
		Request: req,
		Change: func(s *store.Snapshot, p *skepv1.SwarmPolicy) error {
			name := req.GetTeam().GetName()
			team, add := users.TeamNamed(p, name), req.GetChange() == skepv1.ChangeTeamRequest_ADD
			switch {
			case name == "":
				return model.Invalidf("the name of the team is missing")
			case add && team != nil:
				return model.Errorf(model.Exists, "team %s exists: `skep team set %[1]s` changes it", team.GetName())
			case add:
				p.Teams = append(p.Teams, model.Clone(req.GetTeam()))
				return nil
			case team == nil:
				return teams.NotFound(name)
			case req.GetChange() == skepv1.ChangeTeamRequest_REMOVE:
				return removeTeam(s, p, team.GetName())
			}
			return setFields(team, model.Clone(req.GetTeam()), req.GetFields())
		},
	})
	if err != nil {
		return nil, err
	}
	return planOf(result), nil
}

func removeTeam(s *store.Snapshot, p *skepv1.SwarmPolicy, team string) error {
	var members []string
	for _, u := range users.Users(s) {
		if slices.Contains(u.GetTeams(), team) {
			members = append(members, u.GetName())
		}
	}
	if len(members) > 0 {
		return model.Errorf(model.Precondition,
			"team %s still has the members %s: move them with `skep user set`, or remove them with `skep user rm`",
			team, health.FewOf(members))
	}
	swarmpolicy.RemoveTeam(p, team)
	return nil
}

// setFields copies the named fields of from to a team.
func setFields(team, from *skepv1.Team, fields []string) error {
	if team.GetBudget() == nil {
		team.Budget = new(skepv1.Amounts)
	}
	if team.GetTaskLimits() == nil {
		team.TaskLimits = new(skepv1.TaskLimits)
	}
	for _, field := range fields {
		switch field {
		case "stacks":
			team.Stacks = from.GetStacks()
		case "nodes":
			team.Nodes = from.GetNodes()
		case "secret-drivers":
			team.SecretDrivers = from.GetSecretDrivers()
		case "warn":
			team.Warn = from.GetWarn()
		case "task-cpus":
			team.TaskLimits.NanoCpus = from.GetTaskLimits().GetNanoCpus()
		case "task-memory":
			team.TaskLimits.MemoryBytes = from.GetTaskLimits().GetMemoryBytes()
		case "task-pids":
			team.TaskLimits.Pids = from.GetTaskLimits().GetPids()
		default:
			a, err := quotas.AmountNamed(field)
			if err != nil {
				return model.Invalidf("a team has no field %q", field)
			}
			if n, ok := a.Of(from.GetBudget()); ok {
				a.Set(team.GetBudget(), &n)
			} else {
				a.Set(team.GetBudget(), nil)
			}
		}
	}
	return nil
}

// ListTeams describes the teams all of whose stacks are in the caller's scope.
func (o *Server) ListTeams(ctx context.Context, req *skepv1.ListTeamsRequest) (*skepv1.ListTeamsResponse, error) {
	s, err := o.editor.State.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	s = s.Whole()
	visibility, err := scope.Of(ctx, s)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	resp, p := new(skepv1.ListTeamsResponse), swarmpolicy.Export(s)
	for _, t := range p.GetTeams() {
		if visibility.HoldsTeam(t) && (req.GetName() == "" || strings.EqualFold(req.GetName(), t.GetName())) {
			resp.Teams = append(resp.Teams, describe(s, p, t))
		}
	}
	if req.GetName() != "" && len(resp.GetTeams()) == 0 {
		return nil, wire.ToStatus(teams.NotFound(req.GetName()))
	}
	return resp, nil
}

// describe returns everything that applies to a team. It names no other team or stack.
func describe(s *store.Snapshot, p *skepv1.SwarmPolicy, t *skepv1.Team) *skepv1.TeamInfo {
	owners := teams.Of(s)
	info := &skepv1.TeamInfo{Team: t, Nodes: nodesOf(s, t)}
	info.Used, _ = quotas.Used(s, quotas.Budget(owners, t))
	ours := func(stack string) bool { return owners.TenantOfStack(stack) == teams.Prefix+t.GetName() }
	for _, u := range p.GetUsers() {
		member := &skepv1.PolicyUser{Name: u.GetName(), Role: u.GetRole()}
		if !slices.Contains(u.GetTeams(), t.GetName()) {
			member.Stacks = slices.DeleteFunc(slices.Clone(u.GetStacks()), func(s string) bool { return !ours(s) })
			if len(member.GetStacks()) == 0 {
				continue
			}
		}
		info.Members = append(info.Members, member)
	}
	// A rule for a stack also applies to the longer stacks that begin with its name.
	reaches := func(stack string) bool {
		return ours(stack) || slices.ContainsFunc(t.GetStacks(), func(own string) bool { return stackname.Contains(stack, own) })
	}
	for _, e := range swarmpolicy.Entries(rulesFor(s, p, t, ours, reaches)) {
		if e.Team == t.GetName() || e.Team == "" && (e.Stack == "" || ours(e.Stack) || e.Section != swarmpolicy.Limits && reaches(e.Stack)) {
			info.Rules = append(info.Rules, &skepv1.PolicyEntry{Section: e.Section, Name: e.Name, Settings: e.Settings})
		}
	}
	view := s.For(&scope.Visibility{Scope: users.NewScope(t.GetStacks(), owners.Stacks())})
	info.Violations = swarmpolicy.Violations(view, func(q quotas.Quota) bool {
		return q.Team == t.GetName() || q.Stack != "" && ours(q.Stack)
	})
	return info
}

// nodesOf returns the sorted names of the nodes that a team may use.
func nodesOf(s *store.Snapshot, t *skepv1.Team) []string {
	allowed, _ := constraint.ParseConstraints(t.GetNodes()) // validated when stored
	var names []string
	for n := range s.Nodes() {
		if constraint.MatchAll(allowed, n) {
			names = append(names, model.NodeName(n))
		}
	}
	slices.Sort(names)
	return names
}

// rulesFor returns the rules of a policy without the networks, stacks and exceptions of other teams. It includes the
// rules that are in effect by default.
func rulesFor(s *store.Snapshot, p *skepv1.SwarmPolicy, t *skepv1.Team, ours, reaches func(stack string) bool) *skepv1.SwarmPolicy {
	p = model.Clone(p)
	rules := admissionrules.FromPolicy(p)
	var admission []*skepv1.RuleSetting
	for _, r := range admissionrules.Rules() {
		for _, set := range rules.Settings(r) {
			limited := len(set.GetStacks()) > 0
			set.Stacks = slices.DeleteFunc(set.GetStacks(), func(stack string) bool { return !reaches(stack) })
			set.Except = slices.DeleteFunc(set.GetExcept(), func(to string) bool {
				return !ours(to) && !strings.EqualFold(to, teams.Prefix+t.GetName())
			})
			if !limited || len(set.GetStacks()) > 0 {
				admission = append(admission, set)
			}
		}
	}
	owners := teams.Of(s)
	p.ClosedNetworks = slices.DeleteFunc(p.GetClosedNetworks(), func(c *skepv1.ClosedNetworks) bool {
		n := s.Network(s.IDByName(model.Networks, c.GetNetwork()))
		return c.GetNetwork() != "" && !owners.Restricts(t.GetName(), "", c.GetNetwork()) && (n == nil || !netspec.Shared(n))
	})
	p.Teams, p.Users, p.Admission = nil, nil, admission
	return p
}
