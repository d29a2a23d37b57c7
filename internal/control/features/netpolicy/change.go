package netpolicy

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/policyedit"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/access/swarmpolicy"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netpolicy"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// ChangeNetPolicies closes and opens networks, and sets egress rules.
func (p *Server) ChangeNetPolicies(ctx context.Context, req *skepv1.ChangeNetPoliciesRequest) (*skepv1.ListNetPoliciesResponse, error) {
	s, err := p.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	access, err := users.AccessOf(s.Whole(), wire.PrincipalOf(ctx))
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	if access.Role < users.Admin {
		resp, err := p.closeAsOperator(ctx, s, req)
		return resp, wire.ToStatus(err)
	}
	var closing, opening []*api.Network
	result, err := p.editor.Update(ctx, policyedit.Edit{
		Request: req,
		Change: func(s *store.Snapshot, whole *skepv1.SwarmPolicy) (err error) {
			closing, err = selected(s, req, req.GetClose(), req.GetCloseAll())
			if err != nil {
				return err
			}
			opening, err = selected(s, req, req.GetOpen(), req.GetOpenAll())
			if err != nil {
				return err
			}
			changeClosed(whole, req, closing, opening)
			return changeEgress(whole, req.GetOutward())
		},
		Then: func(tx *store.Tx) error {
			if err := setClosed(tx, req, closing, opening); err != nil {
				return err
			}
			return CheckEnforced(tx)
		},
	})
	if err != nil {
		return nil, err
	}
	resp := netPolicies(result.After, among(slices.Concat(closing, opening)))
	resp.Leaving = leaving(result.After)
	return resp, nil
}

// closeAsOperator closes networks that the caller may write. Everything else needs an admin, including opening a network,
// which an admin may have closed.
func (p *Server) closeAsOperator(
	ctx context.Context, s *store.Snapshot, req *skepv1.ChangeNetPoliciesRequest,
) (resp *skepv1.ListNetPoliciesResponse, err error) {
	if len(req.GetClose()) == 0 || !proto.Equal(req, &skepv1.ChangeNetPoliciesRequest{Close: req.GetClose(), DryRun: req.GetDryRun()}) {
		return nil, model.Errorf(model.Denied, "an operator may only close networks by name: ask an admin to open networks or to change rules")
	}
	state := p.state
	if req.GetDryRun() {
		state = txn.New(replica.NewMemory(s.Whole()))
	}
	err = state.Update(ctx, func(tx *store.Tx) error {
		closing, err := selected(tx.Snapshot(), req, req.GetClose(), false)
		if err == nil {
			err = setClosed(tx, req, closing, nil)
		}
		if err != nil {
			return err
		}
		resp = &skepv1.ListNetPoliciesResponse{
			Networks: netPolicies(tx.Snapshot(), among(closing)).GetNetworks(), Leaving: leaving(tx.Snapshot()),
		}
		return CheckEnforced(tx)
	})
	return resp, err
}

// among returns a function that reports whether a network is in a list.
func among(list []*api.Network) func(*api.Network) bool {
	return func(n *api.Network) bool {
		return slices.ContainsFunc(list, func(o *api.Network) bool { return o.GetId() == n.GetId() })
	}
}

// selected finds networks that can be closed: those with names or IDs, or all in the scope of a request.
func selected(s *store.Snapshot, req *skepv1.ChangeNetPoliciesRequest, names []string, all bool) ([]*api.Network, error) {
	var out []*api.Network
	owners := teams.Of(s)
	for n := range s.Networks() {
		if all && swarmpolicy.Closable(n) && owners.Restricts(strings.ToLower(req.GetTeam()), req.GetStack(), model.NameOf(n)) {
			out = append(out, n)
		}
	}
	for _, name := range names {
		n := cmp.Or(s.Network(name), s.Network(s.IDByName(model.Networks, name)))
		switch {
		case n == nil:
			return nil, model.NotFoundError("network", name)
		case !swarmpolicy.Closable(n):
			return nil, model.Invalidf("network %s cannot be closed or opened: only networks that services have in common can", name)
		}
		out = append(out, n)
	}
	return out, nil
}

// changeClosed updates the rules for closed networks. A single network is closed by its label alone, unless it only warns.
func changeClosed(p *skepv1.SwarmPolicy, req *skepv1.ChangeNetPoliciesRequest, closing, opening []*api.Network) {
	names := func(list []*api.Network, c *skepv1.ClosedNetworks) bool {
		return slices.ContainsFunc(list, func(n *api.Network) bool { return strings.EqualFold(model.NameOf(n), c.GetNetwork()) })
	}
	all := req.GetCloseAll() || req.GetOpenAll()
	p.ClosedNetworks = slices.DeleteFunc(p.GetClosedNetworks(), func(c *skepv1.ClosedNetworks) bool {
		return req.GetOpenAll() && req.GetTeam()+req.GetStack() == "" ||
			all && c.GetNetwork() == "" && policyedit.SameScope(c, req) && (c.GetWarn() || !req.GetWarn()) ||
			names(opening, c) || names(closing, c) && c.GetWarn()
	})
	if req.GetCloseAll() {
		p.ClosedNetworks = append(p.ClosedNetworks, &skepv1.ClosedNetworks{Team: req.GetTeam(), Stack: req.GetStack(), Warn: req.GetWarn()})
		return
	}
	for _, n := range closing {
		if req.GetWarn() {
			p.ClosedNetworks = append(p.ClosedNetworks, &skepv1.ClosedNetworks{Network: model.NameOf(n), Warn: true})
		}
	}
}

// setClosed sets the labels of networks, once the rules are written.
func setClosed(tx *store.Tx, req *skepv1.ChangeNetPoliciesRequest, closing, opening []*api.Network) error {
	for _, n := range closing {
		if req.GetWarn() {
			continue
		}
		if err := swarmpolicy.SetClosed(tx, tx.Snapshot().Network(n.GetId()), true); err != nil {
			return err
		}
	}
	for _, n := range opening {
		if rule := swarmpolicy.ClosedBy(teams.Of(tx.Snapshot()), model.NameOf(n)); rule != nil {
			return model.Errorf(model.Precondition, "network %s: a rule keeps the %s closed: an admin can remove it (%s)",
				model.NameOf(n), swarmpolicy.ClosedName(rule), openCommand(rule))
		}
		if err := swarmpolicy.SetClosed(tx, tx.Snapshot().Network(n.GetId()), false); err != nil {
			return err
		}
	}
	return nil
}

// openCommand returns the command that removes a rule for closed networks.
func openCommand(rule *skepv1.ClosedNetworks) string {
	which := cmp.Or(rule.GetNetwork(), "--all")
	if rule.GetTeam()+rule.GetStack() != "" {
		which = "--" + teams.Describe(rule.GetTeam(), rule.GetStack())
	}
	return "skep net policy open " + which
}

// changeEgress replaces the egress rules that have the same scopes as rules. One that restricts nothing is removed.
// One that warns is a trial, and leaves the enforced rule in place.
func changeEgress(p *skepv1.SwarmPolicy, rules []*skepv1.OutwardRule) error {
	for _, rule := range rules {
		if rule.GetTeam() != "" && users.TeamNamed(p, rule.GetTeam()) == nil {
			return teams.NotFound(rule.GetTeam())
		}
		p.Egress = slices.DeleteFunc(p.GetEgress(), func(r *skepv1.OutwardRule) bool {
			return policyedit.SameScope(r, rule) && (r.GetWarn() || !rule.GetWarn())
		})
		if o, err := netpolicy.ParseEgress(rule.GetRule()); err != nil || !o.Unrestricted() {
			p.Egress = append(p.Egress, model.Clone(rule))
		}
	}
	return nil
}

// CheckEnforced rejects a transaction that closes networks or restricts egress while no node would run such tasks.
func CheckEnforced(tx *store.Tx) error {
	s := tx.Snapshot()
	for n := range s.Nodes() {
		if model.TakesTasks(n) && netspec.EnforcesPolicies(n.GetDescription()) {
			return nil
		}
	}
	hasRules := s.NetPolicy().GetClosesNew() || len(netpolicy.Enforced(s.NetPolicy(), teams.Of(s))) > 0
	if !slices.ContainsFunc(tx.Events(), func(e model.Event) bool {
		n, _ := e.New.(*api.Network)
		r, _ := e.New.(*api.Resource)
		return netspec.Closed(n) || hasRules && (r.GetKind() == model.NetPolicyKind || r.GetKind() == model.PolicyKind)
	}) {
		return nil
	}
	return model.Errorf(model.Precondition,
		"no node that takes tasks enforces network policies, so no task of these services could run: add a node that runs Skep")
}

// Consequences describes what a change of network policies does to running services: which connections it cuts off, and
// which tasks have to move.
func Consequences(before, after *store.Snapshot) []string {
	var notes []string
	closed := func(n *api.Network) bool { return netspec.Closed(n) && !netspec.Closed(before.Network(n.GetId())) }
	for _, n := range netPolicies(after, closed).GetNetworks() {
		for _, s := range n.GetServices() {
			if len(s.GetRefused()) > 0 {
				notes = append(notes, fmt.Sprintf("closing network %s cuts off %s from %s: the label %s allows clients",
					n.GetName(), s.GetService(), strings.Join(s.GetRefused(), ", "), netspec.ReachLabel))
			}
		}
	}
	was, now := netpolicy.RulesIn(before), netpolicy.RulesIn(after)
	var restricted, freed []string
	for service := range after.Services() {
		a := service.GetSpec().GetAnnotations()
		had, has := was.EgressOf(a), now.EgressOf(a)
		if !had.And(has).Equal(had) {
			restricted = append(restricted, a.GetName())
		}
		if !has.And(had).Equal(has) {
			freed = append(freed, a.GetName())
		}
	}
	if slices.Sort(restricted); len(restricted) > 0 {
		notes = append(notes, "the egress of these services is restricted at once: "+health.FewOf(restricted))
	}
	if slices.Sort(freed); len(freed) > 0 {
		notes = append(notes, "these services may connect to more than before: "+health.FewOf(freed))
	}
	for _, text := range leaving(after) {
		notes = append(notes, "these tasks leave a node that enforces no policies: "+text)
	}
	return notes
}

// CloseByDefault closes a new network if a rule says so.
func CloseByDefault(s *store.Snapshot, spec *api.NetworkSpec) error {
	a := spec.GetAnnotations()
	rule := swarmpolicy.ClosedBy(teams.Of(s), a.GetName())
	if rule == nil && !s.NetPolicy().GetClosesNew() || spec.GetIngress() {
		return nil
	}
	if a.GetLabels()[netspec.ClosedLabel] == "false" {
		return model.Errorf(model.Denied, "network %s: rule closed-networks refuses the label %s=false: "+
			"leave it out and allow access to its services with their label %s, or have an admin change the rule (%s)",
			a.GetName(), netspec.ClosedLabel, netspec.ReachLabel, openCommand(rule))
	}
	if a.GetLabels() == nil {
		a.Labels = map[string]string{}
	}
	a.Labels[netspec.ClosedLabel] = "true"
	return nil
}
