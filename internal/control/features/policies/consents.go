package policies

import (
	"cmp"
	"context"
	"io"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/policyedit"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/access/swarmpolicy"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// Consents manages the kinds of host access that services may have beyond what Docker's swarm mode
// offers. It implements skepv1.ConsentsServer.
type Consents struct {
	skepv1.UnimplementedConsentsServer

	editor policyedit.Editor
}

// NewConsents returns a Consents that takes ids from random.
func NewConsents(all replica.State, random io.Reader) *Consents {
	return &Consents{editor: policyedit.New(all, random)}
}

// ListConsents returns each consent, whether it is granted, and the services that need it.
func (c *Consents) ListConsents(ctx context.Context, _ *skepv1.ListConsentsRequest) (*skepv1.ListConsentsResponse, error) {
	s, err := c.editor.State.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	visibility, err := scope.Of(ctx, s.Whole())
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	resp := consentList(s)
	for _, info := range resp.GetConsents() {
		info.Except = visibleNames(s, visibility, info.GetExcept())
	}
	resp.Grants = slices.DeleteFunc(resp.GetGrants(), func(info *skepv1.StackGrantInfo) bool {
		return visibility != nil && !visibility.HoldsServicesOf(info.GetGrant().GetStack())
	})
	return resp, nil
}

// ChangeConsents grants and revokes consents.
func (c *Consents) ChangeConsents(ctx context.Context, req *skepv1.ChangeConsentsRequest) (*skepv1.ListConsentsResponse, error) {
	for _, name := range slices.Concat(req.GetAllow(), req.GetDisallow()) {
		if _, err := swarmpolicy.ReadConsent(name); err != nil {
			return nil, wire.ToStatus(err)
		}
	}
	if req.GetTeam() != "" && req.GetStack() != "" {
		return nil, wire.ToStatus(model.Invalidf("a permission is for team %s or for stack %s: name only one", req.GetTeam(), req.GetStack()))
	}
	result, err := c.editor.Update(ctx, policyedit.Edit{
		Request: req,
		Change: func(_ *store.Snapshot, p *skepv1.SwarmPolicy) error {
			for _, name := range req.GetAllow() {
				allow(p, ruleOf(name), req)
			}
			for _, name := range req.GetDisallow() { // takes precedence if a request has both
				if err := disallow(p, ruleOf(name), req); err != nil {
					return err
				}
			}
			return nil
		},
	})
	if err != nil {
		return nil, err
	}
	return consentList(result.After), nil
}

// ruleOf returns the rule for a valid consent.
func ruleOf(consent string) admissionrules.Rule {
	r, _ := admissionrules.ForConsent(containeropt.Consent(consent))
	return r
}

// exception returns the team or stack of a request as a rule lists it, or "" for the whole swarm.
func exception(req *skepv1.ChangeConsentsRequest) string {
	if req.GetTeam() != "" {
		return teams.Prefix + strings.ToLower(req.GetTeam())
	}
	return req.GetStack()
}

// allow removes a consent rule, or gives it an exception for a team or stack.
func allow(p *skepv1.SwarmPolicy, r admissionrules.Rule, req *skepv1.ChangeConsentsRequest) {
	if req.GetStack() == "" {
		removeRule(p, r, req.GetTeam())
	}
	if slices.Contains(p.GetAllow(), string(r.Consent)) {
		return
	}
	set := cmp.Or(admissionrules.FromPolicy(p).Setting(r.Name), &skepv1.RuleSetting{Rule: r.Name})
	set.Except = append(set.Except, exception(req))
	setRule(p, set)
}

// disallow sets a consent rule for the swarm, or reverts allow for a team or stack.
func disallow(p *skepv1.SwarmPolicy, r admissionrules.Rule, req *skepv1.ChangeConsentsRequest) error {
	to, set := exception(req), admissionrules.FromPolicy(p).Setting(r.Name)
	excepted := slices.IndexFunc(set.GetExcept(), func(name string) bool { return strings.EqualFold(name, to) })
	switch {
	case to == "":
		setRule(p, &skepv1.RuleSetting{Rule: r.Name, Warn: req.GetWarn()})
	case excepted >= 0 && !req.GetWarn():
		set.Except = slices.Delete(set.GetExcept(), excepted, excepted+1)
	case req.GetTeam() != "":
		setRule(p, &skepv1.RuleSetting{Rule: r.Name, Team: req.GetTeam(), Warn: req.GetWarn()})
	default:
		return model.Errorf(model.Precondition, "stack %s has no permission of its own for %s: to limit the rule to some stacks, "+
			"run `skep policy set %s --stack %[1]s`", to, r.Consent, r.Name)
	}
	return nil
}

func consentList(s *store.Snapshot) *skepv1.ListConsentsResponse {
	users := map[containeropt.Consent][]string{}
	for service := range s.Services() {
		a := service.GetSpec().GetAnnotations()
		if imagespec.PluginOf(service.GetSpec().GetTask()) != nil {
			users[containeropt.ConsentPlugins] = append(users[containeropt.ConsentPlugins], a.GetName())
		}
		if o, err := containeropt.ReadOptions(a.GetLabels()); err == nil {
			for _, c := range containeropt.NeededConsents(o.Privileges()) {
				users[c] = append(users[c], a.GetName())
			}
		}
	}
	resp := &skepv1.ListConsentsResponse{Grants: grantList(s)}
	for _, c := range containeropt.Consents() {
		slices.Sort(users[c])
		resp.Consents = append(resp.Consents, &skepv1.ConsentInfo{
			Name: string(c), Meaning: c.Meaning(), Services: users[c], Allowed: slices.Contains(s.Consents(), c),
			Except: admissionrules.Of(s).Setting(ruleOf(string(c)).Name).GetExcept(),
		})
	}
	return resp
}
