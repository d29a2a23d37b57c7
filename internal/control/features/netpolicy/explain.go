package netpolicy

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/txn"
	"github.com/skep-dev/skep/internal/core/access/swarmpolicy"
	"github.com/skep-dev/skep/internal/core/access/teams"
	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netpolicy"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/network/ports"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// outside is the name that users give for anything outside the swarm.
const outside = "outside"

// ExplainReach reports whether one service may reach another, and why.
func (p *Server) ExplainReach(ctx context.Context, req *skepv1.ExplainReachRequest) (*skepv1.ExplainReachResponse, error) {
	s, err := p.state.Read(ctx)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	q := &question{s: s, owners: teams.Of(s.Whole()), answer: new(skepv1.ExplainReachResponse), rules: netpolicy.RulesIn(s)}
	if req.GetFrom() != outside {
		q.from, err = serviceNamed(s, req.GetFrom())
		if err != nil {
			return nil, wire.ToStatus(err)
		}
	}
	if at, ok := addressOf(req.GetTo()); ok {
		if q.from == nil {
			return nil, wire.ToStatus(model.Invalidf("neither %s nor %s is in the swarm", req.GetFrom(), req.GetTo()))
		}
		if err := q.explainAddress(at); err != nil {
			return nil, wire.ToStatus(err)
		}
		return q.answer, nil
	}
	name, port, some := strings.Cut(req.GetTo(), ":")
	if _, isAddress := addressOf(strings.TrimSuffix(req.GetTo(), "/udp")); isAddress {
		return nil, wire.ToStatus(model.Invalidf("%s: for an address, only TCP ports can be explained: leave out /udp", req.GetTo()))
	}
	if some {
		q.ports, err = netpolicy.ParsePort(port)
		if err != nil {
			return nil, wire.ToStatus(model.Invalidf("%v", err))
		}
	}
	if name == outside {
		return nil, wire.ToStatus(model.Invalidf("outside has many addresses: to ask where %s may go, name one, as in 198.51.100.7:443",
			req.GetFrom()))
	}
	q.to, err = serviceNamed(s, name)
	if err != nil {
		return nil, wire.ToStatus(err)
	}
	q.decide()
	return q.answer, nil
}

// serviceNamed finds a service by its name or id, or by one of its tasks.
func serviceNamed(s *store.Snapshot, typed string) (*api.Service, error) {
	service, task, err := txn.FindServiceOrTask(s, typed)
	if err != nil || service != nil {
		return service, err
	}
	service = s.Service(task.GetServiceId())
	if service == nil {
		return nil, model.NotFoundError("service of task", typed)
	}
	return service, nil
}

// addressOf reads an address, which may have a port.
func addressOf(text string) (netip.AddrPort, bool) {
	if addr, err := netip.ParseAddr(text); err == nil {
		return netip.AddrPortFrom(addr, 0), true
	}
	at, err := netip.ParseAddrPort(strings.TrimSuffix(text, "/tcp"))
	return at, err == nil
}

// question is a reachability query and its result.
type question struct {
	s      *store.Snapshot
	owners teams.Owners
	rules  netpolicy.Rules
	// from is nil for clients outside the swarm.
	from, to *api.Service
	ports    []netpolicy.Port // none for any
	// byAddress is set if the query names one address of the destination.
	byAddress bool
	answer    *skepv1.ExplainReachResponse
}

func (q *question) yes(format string, args ...any) {
	if !q.answer.GetReachable() { // the reasons why other paths are blocked no longer matter
		q.answer.Reachable, q.answer.Reasons = true, nil
	}
	q.answer.Reasons = append(q.answer.Reasons, fmt.Sprintf(format, args...))
}

func (q *question) no(format string, args ...any) {
	if !q.answer.GetReachable() {
		q.answer.Reasons = append(q.answer.Reasons, fmt.Sprintf(format, args...))
	}
}

// httpsPort is a port for examples.
const httpsPort = 443

// explainEgress evaluates egress to an external address, and to a TCP port on it unless that is 0.
func (q *question) explainEgress(at netip.AddrPort) {
	a, addr, protocol := q.from.GetSpec().GetAnnotations(), at.Addr(), uint32(netpolicy.TCP)
	q.answer.From, q.answer.To = a.GetName(), at.String()
	if at.Port() == 0 {
		q.answer.To, protocol = addr.String(), 0
	}
	lets := func(o netpolicy.Egress) bool { return o.Allows(addr, protocol, uint32(at.Port())) }
	own, err := netpolicy.ParseEgress(a.GetLabels()[netspec.EgressLabel])
	if at.Port() == 0 && q.rules.EgressOf(a).AtPorts(addr) {
		defer func() {
			q.answer.Reasons = append(q.answer.Reasons,
				"some ports there are an exception: ask about one, as in "+netip.AddrPortFrom(addr, httpsPort).String())
		}()
	}
	switch {
	case q.ownResolver(at):
		q.yes("it is one of the service's DNS servers, which egress rules exempt")
	case err != nil || !lets(own):
		q.no("its label %s=%s forbids it", egressKey(a), a.GetLabels()[netspec.EgressLabel])
	case !lets(q.rules.Of(a.GetName())):
		for _, rule := range netpolicy.Enforced(q.s.NetPolicy(), q.owners) {
			if o, err := netpolicy.ParseEgress(rule.GetRule()); (err != nil || !lets(o)) &&
				q.owners.Restricts(rule.GetTeam(), rule.GetStack(), a.GetName()) {
				subject := "all services"
				if rule.GetStack() != "" || rule.GetTeam() != "" {
					subject = "services of the " + teams.Describe(rule.GetTeam(), rule.GetStack())
				}
				q.no("the rule %q for %s forbids it; an admin can change it with skep net policy egress", rule.GetRule(), subject)
			}
		}
	default:
		q.yes("no egress rule restricts traffic to it")
		if addr.IsPrivate() && q.isolated(q.from) {
			q.yes("unless it is an address in a node's local network or in the ingress network, which only that node knows: " +
				"a team's tasks reach no other container there")
		}
	}
}

// decide evaluates all paths between two services.
func (q *question) decide() {
	q.answer.From, q.answer.To = outside, fullName(q.to)
	if q.from != nil {
		q.answer.From = fullName(q.from)
	}
	if len(q.ports) > 0 {
		q.answer.To += ":" + q.ports[0].String()
	}
	shared := 0
	for _, a := range model.NetworksOf(q.to.GetSpec()) {
		n := q.s.Network(a.GetTarget())
		if n.GetSpec().GetAnnotations().GetName() == "host" {
			q.onNode()
		}
		if n == nil || !swarmpolicy.Closable(n) || !slices.ContainsFunc(model.NetworksOf(q.from.GetSpec()),
			func(b *api.NetworkAttachmentConfig) bool { return b.GetTarget() == n.GetId() }) {
			continue
		}
		shared++
		q.within(n)
	}
	if shared == 0 && q.from != nil {
		q.no("they have no network in common")
		if from, to := q.owners.Tenant(fullName(q.from)), q.owners.Tenant(fullName(q.to)); from == to || from == "" || to == "" {
			q.join()
		} else {
			q.no("they belong to different teams: publish a port, or attach both to a shared network (label %s)", netspec.SharedLabel)
		}
	}
	q.published()
	q.routed()
	if q.from != nil && !q.answer.GetReachable() {
		q.overIngress()
		q.overLocalNetwork()
	}
	if len(q.answer.GetReasons()) == 0 {
		q.no("it publishes no such port")
	}
	if q.answer.GetReachable() {
		q.answer.Command = ""
	}
}

// everywhere reports whether the source has unrestricted egress, including to the nodes.
func (q *question) everywhere() bool {
	return q.from == nil || q.rules.EgressOf(q.from.GetSpec().GetAnnotations()).Unrestricted()
}

// routed evaluates the HTTPS routes of the destination.
func (q *question) routed() {
	if !routes.Labeled(q.to) || !routes.Settings().Get(q.s).GetEnabled() {
		return
	}
	for _, r := range health.Routes(health.Input{State: q.s}, time.Time{}).GetRoutes() {
		if r.GetService() != fullName(q.to) || !slices.ContainsFunc(r.GetPorts(), func(port uint32) bool {
			return len(q.ports) == 0 || slices.ContainsFunc(q.ports, func(p netpolicy.Port) bool { return p.Has(netpolicy.TCP, port) })
		}) {
			continue
		}
		if url := "https://" + r.GetHost() + r.GetPath(); q.everywhere() {
			q.yes("the router forwards requests for %s to it: `skep explain %[1]s` shows which clients it admits", url)
		} else {
			q.no("the router forwards requests for %s to it, but %s has restricted egress", url, fullName(q.from))
		}
	}
}

// onNode evaluates a destination on the host network.
func (q *question) onNode() {
	if q.everywhere() {
		q.yes("it uses the host network: any client that reaches its nodes can reach all its ports")
		return
	}
	q.no("it uses the host network, but %s has restricted egress", fullName(q.from))
}

// join suggests a command that puts both services on one network.
func (q *question) join() {
	for _, a := range model.NetworksOf(q.to.GetSpec()) {
		if n := q.s.Network(a.GetTarget()); n != nil && swarmpolicy.Closable(n) && q.from != nil {
			q.answer.Command = fmt.Sprintf("docker service update --network-add %s %s", n.GetSpec().GetAnnotations().GetName(), fullName(q.from))
			return
		}
	}
}

// within evaluates a network that both services are on.
func (q *question) within(n *api.Network) {
	name, to, from := n.GetSpec().GetAnnotations().GetName(), fullName(q.to), fullName(q.from)
	if !netspec.Closed(n) {
		q.yes("network %s is open: all services in it reach each other", name)
		return
	}
	if q.from.GetId() == q.to.GetId() {
		q.yes("network %s is closed, but tasks of one service always reach each other", name)
		return
	}
	label := q.to.GetSpec().GetAnnotations().GetLabels()[netspec.ReachLabel]
	other := "" // an entry that names the service, with other ports
	for _, source := range sourcesOf(q.owners, q.to) {
		switch {
		case !source.Matches(q.owners, from):
		case q.lets(source):
			q.yes("network %s is closed, and the label %s of %s lets %s in", name, netspec.ReachLabel, to, source)
			return
		default:
			other = source.String()
		}
	}
	switch {
	case label == "":
		q.no("network %s is closed, and %s has no label %s that lets anybody in", name, to, netspec.ReachLabel)
	case other != "":
		q.no("network %s is closed, and the label %s of %s lets only %s in", name, netspec.ReachLabel, to, other)
	default:
		q.no("network %s is closed, and the label %s=%s of %s does not name %s", name, netspec.ReachLabel, label, to, from)
	}
	entry := spell(from, q.owners.StackOf(q.to.GetSpec().GetAnnotations()))
	if len(q.ports) > 0 {
		entry += ":" + q.ports[0].String()
	}
	if label != "" {
		entry = label + ", " + entry
	}
	q.answer.Command = fmt.Sprintf("docker service update --label-add '%s=%s' %s", netspec.ReachLabel, entry, to)
}

// lets reports whether a source has one of the ports asked for.
func (q *question) lets(s netpolicy.Source) bool {
	return len(q.ports) == 0 ||
		slices.ContainsFunc(q.ports, func(p netpolicy.Port) bool { return s.Allows(p.Protocol, p.From) && s.Allows(p.Protocol, p.To) })
}

// published evaluates the destination's published ports, which are reachable from anywhere.
func (q *question) published() {
	bound, _ := ports.ReadBindings(q.to.GetSpec().GetAnnotations().GetLabels()) // a bad value is reported by status
	asked := slices.DeleteFunc(slices.Clone(q.to.GetEndpoint().GetPorts()), func(p *api.PortConfig) bool {
		addrs, target := bound[ports.Of(p)], targetOf(p)
		onlyForNodes := addrs != nil && !slices.ContainsFunc(addrs, func(a netip.Addr) bool { return !a.IsLoopback() })
		matches := len(q.ports) == 0 || slices.ContainsFunc(q.ports, func(o netpolicy.Port) bool { return o.Has(target.Protocol, target.From) })
		return onlyForNodes || !matches || p.GetPublishedPort() == 0
	})
	for _, r := range ports.Ranges(asked, bound) {
		target := targetOf(r.First)
		target.To += r.Size - 1
		at := netpolicy.Port{Protocol: target.Protocol, From: r.First.GetPublishedPort(), To: r.First.GetPublishedPort() + r.Size - 1}
		if q.everywhere() {
			q.yes("its port %s is published: any client that reaches the nodes can connect on port %s", target, at)
		} else {
			q.no("its port %s is published as %s, but %s has restricted egress", target, at, fullName(q.from))
		}
	}
}

// targetOf returns the container's port that a published port leads to.
func targetOf(p *api.PortConfig) netpolicy.Port {
	protocol := map[api.PortConfig_Protocol]uint32{
		api.PortConfig_TCP: netpolicy.TCP, api.PortConfig_UDP: netpolicy.UDP, api.PortConfig_SCTP: netpolicy.SCTP,
	}[p.GetProtocol()]
	return netpolicy.Port{Protocol: protocol, From: p.GetTargetPort(), To: p.GetTargetPort()}
}

// egressKey returns the name of a service's egress label as its user wrote it.
func egressKey(a *api.Annotations) string {
	if _, ok := a.GetLabels()[netspec.EgressAlias]; ok {
		return netspec.EgressAlias
	}
	return netspec.EgressLabel
}
