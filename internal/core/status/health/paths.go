package health

import (
	"fmt"
	"slices"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/store"
)

// ProbesLabel is the engine label of nodes that answer data path probes. Docker Engines and older versions of
// Skep do not, so a missing reply from them is not a fault.
const ProbesLabel = "skep.probes"

// AnswersProbes reports whether a node is expected to answer probes now.
func AnswersProbes(n *api.Node) bool {
	return n.GetStatus().GetState() == api.NodeStatus_READY && n.GetDescription().GetEngine().GetLabels()[ProbesLabel] == "true"
}

// PathText describes a fault that a node found, with its fix.
func PathText(s *store.Snapshot, from *api.Node, f *skepv1.PathFault) string {
	to := s.Node(f.GetPeerId())
	return pathText(s, f, natBetween(from, to), []string{pairName(from, to, f)}, f.GetNetworkIds())
}

// nat says how NAT separates two nodes.
type nat string

const (
	onePublic    nat = "" // at least one of them accepts packets from anywhere
	sameNAT      nat = "same NAT"
	differentNAT nat = "different NAT"
)

func natBetween(a, b *api.Node) nat {
	switch {
	case !netspec.BehindNAT(a) || !netspec.BehindNAT(b):
		return onePublic
	case a.GetStatus().GetAddr() == b.GetStatus().GetAddr():
		return sameNAT
	}
	return differentNAT
}

// blockedAdvice returns the likely cause and the fix of a path that loses all packets.
func blockedAdvice(f *skepv1.PathFault, between nat) string {
	switch between {
	case differentNAT:
		return "both are behind NAT. Keep the services of a network at one of these sites, or connect the hosts with a VPN. " +
			"If one has a public address of its own, allow " + transportOf(f) + " there"
	case sameNAT:
		return "both are behind the same NAT, so they use their local addresses. Allow " + transportOf(f) +
			" in the firewalls of the hosts. If they share no LAN, connect them with a VPN"
	case onePublic:
	}
	return "allow " + transportOf(f) + " in both directions, in the firewalls of the hosts and of the network between them"
}

// pairName describes the two ends of a path, in the same order regardless of which end reported it.
func pairName(from, to *api.Node, f *skepv1.PathFault) string {
	ends := []string{fmt.Sprintf("%s (%s)", model.NodeName(from), f.GetAddr()), fmt.Sprintf("%s (%s)", model.NodeName(to), f.GetPeerAddr())}
	slices.Sort(ends)
	return ends[0] + " and " + ends[1]
}

func transportOf(f *skepv1.PathFault) string {
	if f.GetEncryption() == netspec.ESP {
		return "IP protocol 50 (ESP)"
	}
	return fmt.Sprintf("UDP port %d", f.GetPort())
}

func pathText(s *store.Snapshot, f *skepv1.PathFault, between nat, pairs, networkIDs []string) string {
	var names []string
	for _, id := range networkIDs {
		if n := s.Network(id); n != nil { // in the user's scope
			names = append(names, model.NameOf(n))
		}
	}
	slices.Sort(names)
	networks := "overlay networks"
	names = slices.Compact(names)
	if len(names) > 0 {
		networks = subject("network", names)
	}
	if f.GetLargest() == 0 {
		return fmt.Sprintf("no packet of %s passes between %s: %s", networks, FewOf(pairs), blockedAdvice(f, between))
	}
	return fmt.Sprintf("large packets of %s are lost between %s on %s: %d bytes pass, but the MTU is %d. "+
		"Set the MTU of the hosts' interfaces to that of the path, "+
		"or recreate the network with --opt com.docker.network.driver.mtu=%[4]d",
		networks, FewOf(pairs), transportOf(f), f.GetLargest(), f.GetMtu())
}

// pathProblems reports the pairs of nodes between which probes are lost.
func pathProblems(e *evaluation) []*skepv1.Problem {
	var blocked, narrow Groups
	worst, networks, nats := map[string]*skepv1.PathFault{}, map[string][]string{}, map[string]nat{}
	for n, report := range e.reports() {
		for _, f := range report.GetPaths() {
			// A fault from before the peer came back is confirmed or withdrawn within the grace period.
			peer, since := e.State.Node(f.GetPeerId()), timeOf(f.GetSince())
			if back := timeOf(e.Observed.GetNodeSince()[f.GetPeerId()]); !AnswersProbes(peer) || since.Before(back) && !e.lasted(back, Grace) {
				continue
			}
			groups, key := &blocked, transportOf(f)
			if f.GetLargest() > 0 {
				groups, key = &narrow, key+" MTU"
			} else if between := natBetween(n, peer); between != onePublic {
				key += " " + string(between)
				nats[key] = between
			}
			groups.Add(key, pairName(n, peer, f), since)
			networks[key] = append(networks[key], f.GetNetworkIds()...)
			if worst[key] == nil || f.GetLargest() < worst[key].GetLargest() {
				worst[key] = f
			}
		}
	}
	describe := func(key string, pairs []string) *skepv1.Problem {
		return &skepv1.Problem{Text: pathText(e.State, worst[key], nats[key], pairs, networks[key]), Command: "skep net check"}
	}
	return append(blocked.Problems(Type{problemcode.PathBlocked, Outage, OfNodes}, describe),
		narrow.Problems(Type{problemcode.PathMTU, Impaired, OfNodes}, describe)...)
}

// networkProblems reports the nodes that cannot program their networks.
func networkProblems(e *evaluation) []*skepv1.Problem {
	var failed Groups
	for n, report := range e.reports() {
		if since := timeOf(report.GetNetworkErrorSince()); report.GetNetworkError() != "" && e.lasted(since, Grace) {
			failed.Add("", model.NodeName(n), since)
		}
	}
	// The error may name networks outside the user's scope; `skep net check` shows it to authorized users.
	return failed.Problems(Type{problemcode.NetworkError, Impaired, OfNodes}, func(_ string, names []string) *skepv1.Problem {
		return &skepv1.Problem{
			Text: subject("node", names) + " cannot apply network changes: `skep net check` shows the error", Command: "skep net check",
		}
	})
}
