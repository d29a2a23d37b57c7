package netpolicy

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/policyedit"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/control/scope"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/access/swarmpolicy"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netpolicy"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// Server manages network policies: closed networks and egress rules. It implements
// skepv1.NetPoliciesServer and has no state.
type Server struct {
	skepv1.UnimplementedNetPoliciesServer

	state  txn.State
	editor policyedit.Editor
}

// New returns a Server that takes ids from random.
func New(all replica.State, random io.Reader) *Server {
	return &Server{state: txn.New(all), editor: policyedit.New(all, random)}
}

// ListNetPolicies returns which networks are closed, and the sources that each service allows on them.
func (p *Server) ListNetPolicies(ctx context.Context, _ *skepv1.ListNetPoliciesRequest) (*skepv1.ListNetPoliciesResponse, error) {
	s, err := p.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	resp := netPolicies(s, func(*api.Network) bool { return true })
	visibility, err := scope.Of(ctx, s.Whole())
	resp.Outward = slices.DeleteFunc(resp.GetOutward(), func(r *skepv1.OutwardRule) bool {
		return !visibility.SeesRule(s, r.GetTeam(), r.GetStack())
	})
	resp.Closed = slices.DeleteFunc(resp.GetClosed(), func(c *skepv1.ClosedNetworks) bool {
		return !visibility.SeesRule(s, c.GetTeam(), c.GetStack()) ||
			visibility != nil && c.GetNetwork() != "" && !visibility.Scope.Holds(c.GetNetwork())
	})
	return resp, wire.ToStatus(err)
}

// netPolicies returns the policies of the selected networks, and the swarm-wide settings.
func netPolicies(s *store.Snapshot, which func(*api.Network) bool) *skepv1.ListNetPoliciesResponse {
	resp := &skepv1.ListNetPoliciesResponse{
		ClosesNew: s.NetPolicy().GetClosesNew(), Outward: swarmpolicy.Read(s).GetEgress(), Closed: slices.Clone(s.Policy().GetClosedNetworks()),
	}
	owners, members := teams.Of(s), map[string][]*api.Service{}
	for service := range s.Services() {
		for _, a := range model.NetworksOf(service.GetSpec()) {
			members[a.GetTarget()] = append(members[a.GetTarget()], service)
		}
		resp.Notes = append(resp.Notes, unknownSources(s, owners, service.GetSpec())...)
	}
	slices.Sort(resp.GetNotes())
	for n := range s.Networks() {
		if !swarmpolicy.Closable(n) || !which(n) {
			continue
		}
		info := &skepv1.NetworkPolicy{Id: n.GetId(), Name: n.GetSpec().GetAnnotations().GetName(), Closed: netspec.Closed(n)}
		services := members[n.GetId()]
		slices.SortFunc(services, func(a, b *api.Service) int { return cmp.Compare(fullName(a), fullName(b)) })
		for _, service := range services {
			r := &skepv1.ServiceReach{Service: fullName(service)}
			if info.GetClosed() {
				r.Allowed, r.Refused = letIn(owners, service, services)
			}
			info.Services = append(info.Services, r)
		}
		resp.Networks = append(resp.Networks, info)
	}
	slices.SortFunc(resp.GetNetworks(), func(a, b *skepv1.NetworkPolicy) int { return cmp.Compare(a.GetName(), b.GetName()) })
	return resp
}

func fullName(s *api.Service) string { return s.GetSpec().GetAnnotations().GetName() }

// sourcesOf returns the sources that a service allows. An invalid label allows none.
func sourcesOf(owners teams.Owners, s *api.Service) []netpolicy.Source {
	a := s.GetSpec().GetAnnotations()
	sources, err := netpolicy.ParseSources(a.GetLabels()[netspec.ReachLabel], owners.StackOf(a))
	if err != nil {
		return nil
	}
	return sources
}

// letIn returns the sources that a service allows, and the first few other services on its network that it denies.
func letIn(owners teams.Owners, service *api.Service, others []*api.Service) (allowed, refused []string) {
	sources := sourcesOf(owners, service)
	for _, source := range sources {
		allowed = append(allowed, source.String())
	}
	more := 0
	for _, other := range others {
		name := fullName(other)
		if other == service || slices.ContainsFunc(sources, func(s netpolicy.Source) bool { return s.Matches(owners, name) }) {
			continue
		}
		if len(refused) < health.MaxNamed {
			refused = append(refused, name)
		} else {
			more++
		}
	}
	if more > 0 {
		refused = append(refused, fmt.Sprintf("%d more", more))
	}
	return allowed, refused
}

// unknownSources returns warnings for an invalid reach label, or for names in it that match no service.
func unknownSources(s *store.Snapshot, owners teams.Owners, spec *api.ServiceSpec) []string {
	a := spec.GetAnnotations()
	if a.GetLabels()[netspec.ReachLabel] == "" {
		return nil
	}
	sources, err := netpolicy.ParseSources(a.GetLabels()[netspec.ReachLabel], owners.StackOf(a))
	if err != nil {
		return []string{fmt.Sprintf("service %s: label %s allows no traffic: %v", a.GetName(), netspec.ReachLabel, err)}
	}
	var out []string
	for _, source := range sources {
		if source.Service != "" && s.IDByName(model.Services, source.Service) == "" {
			out = append(out,
				fmt.Sprintf("service %s: label %s lets %s in, but there is no such service", a.GetName(), netspec.ReachLabel, source.Service))
		}
	}
	return out
}

// leaving lists the nodes that will lose tasks because they do not enforce network policies.
func leaving(s *store.Snapshot) []string {
	rules := netpolicy.RulesIn(s)
	var out []string
	for n := range s.Nodes() {
		if netspec.EnforcesPolicies(n.GetDescription()) {
			continue
		}
		services := map[string]bool{}
		for t := range s.TasksByNode(n.GetId()) {
			runs := t.GetDesiredState() <= api.TaskState_RUNNING && t.GetStatus().GetState() <= api.TaskState_RUNNING
			limited := !rules.EgressOf(s.Service(t.GetServiceId()).GetSpec().GetAnnotations()).Unrestricted()
			if runs && (limited ||
				slices.ContainsFunc(t.GetNetworks(), func(a *api.NetworkAttachment) bool {
					return netspec.Closed(s.Network(a.GetNetwork().GetId()))
				})) {
				services[cmp.Or(t.GetServiceAnnotations().GetName(), "a container of docker run")] = true
			}
		}
		if len(services) > 0 {
			why := "Skep " + feature.VersionOf(n)
			if model.Foreign(n.GetDescription()) {
				why = "Docker Engine"
			}
			out = append(out, fmt.Sprintf("%s (%s): %s", model.NodeName(n), why, health.FewOf(sortedNames(services))))
		}
	}
	slices.Sort(out)
	return out
}

func sortedNames(set map[string]bool) []string {
	names := make([]string, 0, len(set))
	for name := range set {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

// spell formats a service's name as an entry for the reach label of a service in stack.
func spell(name, stack string) string {
	if rest, same := strings.CutPrefix(name, stack+"_"); stack != "" && same && !strings.Contains(rest, "_") {
		return rest
	}
	if stack == "" {
		return name
	}
	return netpolicy.Peer{Service: name}.String()
}
