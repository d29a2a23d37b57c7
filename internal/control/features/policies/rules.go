package policies

import (
	"context"
	"io"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/policyedit"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/access/swarmpolicy"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/reason"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/orch"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// Rules manages the admission rules for services. It implements skepv1.PoliciesServer.
type Rules struct {
	skepv1.UnimplementedPoliciesServer

	editor policyedit.Editor
}

// NewRules returns a Rules that takes ids from random.
func NewRules(all replica.State, random io.Reader) *Rules {
	return &Rules{editor: policyedit.New(all, random)}
}

// ListPolicies returns the rules, their settings and the services that violate them.
func (p *Rules) ListPolicies(ctx context.Context, _ *skepv1.ListPoliciesRequest) (*skepv1.ListPoliciesResponse, error) {
	s, err := p.editor.State.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	resp := policyList(s)
	visibility, err := scope.Of(ctx, s.Whole())
	if visibility == nil {
		return resp, wire.ToStatus(err)
	}
	resp.Policies = slices.DeleteFunc(resp.GetPolicies(), func(p *skepv1.PolicyInfo) bool { return !visibility.SeesRule(s, p.GetTeam(), "") })
	for _, p := range resp.GetPolicies() {
		limited := len(p.GetStacks()) > 0
		p.Stacks, p.Except = visibleNames(s, visibility, p.GetStacks()), visibleNames(s, visibility, p.GetExcept())
		if limited && len(p.GetStacks()) == 0 {
			p.Mode = string(admissionrules.Off)
		}
	}
	return resp, nil
}

// visibleNames returns a rule's stacks or exceptions without those that are outside a user's scope.
func visibleNames(s *store.Snapshot, visibility *scope.Visibility, names []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		if team, ok := strings.CutPrefix(name, teams.Prefix); ok {
			return !visibility.SeesRule(s, team, "")
		}
		return !visibility.SeesRule(s, "", name)
	})
}

// ChangePolicies sets and removes rules.
func (p *Rules) ChangePolicies(ctx context.Context, req *skepv1.ChangePoliciesRequest) (*skepv1.ListPoliciesResponse, error) {
	result, err := p.editor.Update(ctx, policyedit.Edit{
		Request: req,
		Change:  func(_ *store.Snapshot, whole *skepv1.SwarmPolicy) error { return changeRules(whole, req) },
	})
	if err != nil {
		return nil, err
	}
	return policyList(result.After), nil
}

func changeRules(p *skepv1.SwarmPolicy, req *skepv1.ChangePoliciesRequest) error {
	remove := slices.Clone(req.GetRemove())
	for _, r := range admissionrules.Rules() {
		if req.GetOnly() && r.Consent == "" { // unlisted consent rules stay: removing one would grant access to nodes
			remove = append(remove, r.Name)
		}
	}
	for _, name := range remove {
		r, err := admissionrules.ByName(name)
		if err != nil {
			return err
		}
		removeRule(p, r, req.GetTeam())
	}
	seen := map[[2]string]bool{}
	for _, given := range req.GetSet() {
		set, err := admissionrules.Read(given)
		if err != nil {
			return err
		}
		key := [2]string{set.GetRule(), set.GetTeam()}
		if seen[key] {
			return model.Invalidf("rule %s is set twice", set.GetRule())
		}
		seen[key] = true
		setRule(p, set)
	}
	return nil
}

func settingOf(rule, team string) func(*skepv1.RuleSetting) bool {
	return func(s *skepv1.RuleSetting) bool { return s.GetRule() == rule && strings.EqualFold(s.GetTeam(), team) }
}

// removeRule removes a team's setting of a rule, or the swarm's. The latter grants the consent that the rule guards.
func removeRule(p *skepv1.SwarmPolicy, r admissionrules.Rule, team string) {
	p.Admission = slices.DeleteFunc(p.GetAdmission(), settingOf(r.Name, team))
	if r.Consent != "" && team == "" && !slices.Contains(p.GetAllow(), string(r.Consent)) {
		p.Allow = append(p.Allow, string(r.Consent))
	}
}

// setRule replaces a valid setting. That of the swarm revokes the consent that the rule guards.
func setRule(p *skepv1.SwarmPolicy, set *skepv1.RuleSetting) {
	p.Admission = append(slices.DeleteFunc(p.GetAdmission(), settingOf(set.GetRule(), set.GetTeam())), set)
	if r, _ := admissionrules.ByName(set.GetRule()); set.GetTeam() == "" {
		p.Allow = slices.DeleteFunc(p.GetAllow(), func(c string) bool { return c == string(r.Consent) })
	}
}

// policyList returns all rules and then the settings of teams, with their violations among the existing services.
func policyList(s *store.Snapshot) *skepv1.ListPoliciesResponse {
	set := admissionrules.Of(s)
	found := map[[2]string][]*skepv1.PolicyFinding{}
	for service := range s.Services() {
		name := service.GetSpec().GetAnnotations().GetName()
		for _, f := range slices.Concat(set.Check(nil, service.GetSpec()), rootTasks(s, set, service)) {
			key := [2]string{f.Rule, f.Team}
			found[key] = append(found[key], &skepv1.PolicyFinding{Service: name, What: f.What, Instead: f.Instead})
		}
	}
	var ofSwarm, ofTeams []*skepv1.PolicyInfo
	for _, r := range admissionrules.Rules() {
		ofSwarm = append(ofSwarm, &skepv1.PolicyInfo{Rule: r.Name, Meaning: r.Meaning, Mode: string(admissionrules.Off), Values: r.Default})
		for _, setting := range set.Settings(r) {
			info := &skepv1.PolicyInfo{
				Rule: r.Name, Meaning: r.Meaning, Mode: string(admissionrules.ModeOf(setting)), Values: r.ValuesOf(setting), Team: setting.GetTeam(),
				Stacks: setting.GetStacks(), Except: setting.GetExcept(), Findings: found[[2]string{r.Name, setting.GetTeam()}],
			}
			slices.SortStableFunc(info.GetFindings(), func(a, b *skepv1.PolicyFinding) int {
				return strings.Compare(a.GetService(), b.GetService())
			})
			if setting.GetTeam() == "" {
				ofSwarm[len(ofSwarm)-1] = info
			} else {
				ofTeams = append(ofTeams, info)
			}
		}
	}
	return &skepv1.ListPoliciesResponse{Policies: append(ofSwarm, ofTeams...)}
}

// Notes describes a service's rule violations. These exist if the service predates a rule, or the rule only warns.
func Notes(s *store.Snapshot, service *api.Service) []string {
	set := admissionrules.Of(s)
	found := slices.Concat(set.Check(service.GetSpec(), service.GetSpec()), rootTasks(s, set, service))
	return append(admissionrules.Warnings(model.NameOf(service), found), swarmpolicy.Warnings(s, service.GetSpec())...)
}

// rootTasks returns a finding if a node reported that the service's containers run as root despite a warning rule.
func rootTasks(s *store.Snapshot, set admissionrules.Set, service *api.Service) []admissionrules.Finding {
	for t := range s.TasksByService(service.GetId()) {
		if orch.Runs(t, s.Node(t.GetNodeId())) && reason.OfTask(t).Has(reason.RunsAsRoot) {
			return set.RootFindings(model.NameOf(service), t.GetSpec().GetContainer().GetImage())
		}
	}
	return nil
}
