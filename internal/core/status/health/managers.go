package health

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/problemcode"
)

// promotionGrace is how long a promoted node may take to get its certificate, join raft and catch up.
const promotionGrace = 15 * time.Second

func memberOn(n *api.Node, members []*api.RaftMember) *api.RaftMember {
	for _, m := range members {
		if m.GetNodeId() == n.GetId() {
			return m
		}
	}
	return nil
}

func reachable(m *api.RaftMember) bool {
	return m.GetStatus().GetReachability() == api.RaftMemberStatus_REACHABLE
}

// quorum counts the voters. A node with the manager role is not a voter if it has not joined yet, or if the
// cluster was recreated without it.
func (e *evaluation) quorum() *skepv1.Quorum {
	q := new(skepv1.Quorum)
	for _, m := range e.Voters {
		q.Voters++
		if reachable(m) {
			q.Reachable++
		}
	}
	q.Needed = q.GetVoters()/2 + 1
	return q
}

// withoutVote reports whether a node should be a voter but is not.
func (e *evaluation) withoutVote(n *api.Node) bool {
	return len(e.Voters) > 0 && n.GetSpec().GetDesiredRole() == api.NodeRole_MANAGER && memberOn(n, e.Voters) == nil
}

// quorumRisk reports that the quorum is lost, or that one more failure loses it.
func (e *evaluation) quorumRisk() []*skepv1.Problem {
	q := e.quorum()
	reached := fmt.Sprintf("%d of %d managers are reachable", q.GetReachable(), q.GetVoters())
	switch {
	case q.GetReachable() == q.GetVoters() || q.GetReachable() > q.GetNeeded():
		return nil
	case q.GetReachable() == q.GetNeeded():
		return withCommand("skep nodes", Type{problemcode.QuorumAtRisk, Impaired, OfSwarm}.Plain(reached,
			"losing one more stops all changes, so bring managers back, or remove the lost ones with `skep nodes rm NODE`"))
	default:
		return Type{problemcode.QuorumLost, Outage, OfSwarm}.Plain(reached, "the swarm accepts no changes. "+
			"Bring managers back, with `skep net find ADDRESS` if their addresses have changed, or see `skep recover`")
	}
}

// firstLostVoter returns the node under which the risk to the quorum is reported; nil if no voter's node is down.
func (e *evaluation) firstLostVoter() *api.Node {
	for _, m := range e.Voters {
		if n := e.State.Node(m.GetNodeId()); !reachable(m) && isDown(n) {
			return n
		}
	}
	return nil
}

// managersAmong returns the quorum and manager problems caused by the given nodes being down.
func (e *evaluation) managersAmong(down []*api.Node) []*skepv1.Problem {
	var list []*skepv1.Problem
	if slices.Contains(down, e.firstLostVoter()) {
		list = e.quorumRisk()
	}
	var former Groups
	for _, n := range down {
		if e.withoutVote(n) {
			former.Add("", model.NodeName(n), time.Time{})
		}
	}
	withoutVote := Type{problemcode.ManagerWithoutVote, Impaired, OfManagers}
	return append(list, former.Problems(withoutVote, func(_ string, names []string) *skepv1.Problem {
		return &skepv1.Problem{
			Text: subject("manager", names) + " cannot vote: if the loss is permanent, run `skep nodes rm NODE`",
		}
	})...)
}

// managerProblems reports the managers that are unreachable or have no vote although their nodes are not down.
func managerProblems(e *evaluation) []*skepv1.Problem {
	var unreachable, promoted Groups
	for n := range e.State.Nodes() {
		voter, changed := memberOn(n, e.Voters), timeOf(n.GetMeta().GetUpdatedAt())
		switch {
		case isDown(n):
		case feature.IsOlderManager(n, e.State.Level()): // versionProblems reports it
		case voter != nil && !reachable(voter):
			unreachable.Add(nodespec.StartFault(n), nameAndID(n), time.Time{})
		case n.GetStatus().GetState() == api.NodeStatus_UNKNOWN: // after a recovery of the quorum, it may be lost
		case e.withoutVote(n) && e.lasted(changed, promotionGrace):
			promoted.Add(cmp.Or(memberOn(n, e.Members).GetAddr(), "port 2377 of "+cmp.Or(n.GetStatus().GetAddr(), "the node")),
				model.NodeName(n), changed)
		}
	}
	list := unreachable.Problems(Type{problemcode.ManagerUnreachable, Outage, OfManagers}, func(fault string, names []string) *skepv1.Problem {
		if fault != "" {
			return &skepv1.Problem{Text: listed("manager", names) + pick(len(names), " does", " do") + " not take part in Raft: " + fault}
		}
		state := pick(len(names), " is unreachable: check the host", " are unreachable: check the hosts")
		return &skepv1.Problem{Text: listed("manager", names) + state + " and port 2377", Command: "skep nodes"}
	})
	switch {
	case e.firstLostVoter() != nil: // nodeProblems reports the risk
	case len(list) > 0:
		attach(list[0], e.quorumRisk())
	default:
		list = e.quorumRisk()
	}
	if q := e.quorum(); q.GetVoters() == 2 && q.GetReachable() == 2 {
		command := "skep nodes add ssh://USER@SERVER --manager"
		for n := range e.State.Nodes() {
			if !feature.Manages(n) {
				command = "skep nodes promote NODE"
			}
		}
		list = append(list, withCommand(command, Type{problemcode.TwoManagers, Soon, OfSwarm}.Plain(
			"two managers", "losing either stops all changes, so add a third manager or demote one"))...)
	}
	return append(list, promoted.Problems(Type{problemcode.ManagerWithoutVote, Impaired, OfManagers},
		func(addr string, names []string) *skepv1.Problem {
			return &skepv1.Problem{
				Text: fmt.Sprintf("%s has the manager role but no vote: check that the other managers can reach %s over TCP, "+
					"or undo the promotion with `skep nodes demote`", subject("node", names), addr),
				Command: "skep nodes demote " + names[0],
			}
		})...)
}

// distanceProblems reports round trip times between managers that are too high for the election timeout, which
// must cover ten round trips.
func distanceProblems(e *evaluation) []*skepv1.Problem {
	trip, set := time.Duration(e.Observed.GetManagerRoundTripMs())*time.Millisecond, nodespec.Distance(e.State.Cluster())
	if 10*trip <= 7*nodespec.TickFor(set) || set == nodespec.MaxDistance {
		return nil
	}
	command := fmt.Sprint("skep net distance ", min(nodespec.MaxDistance, (trip*6/5).Round(10*time.Millisecond)))
	return withCommand(command, Type{problemcode.ManagersDistant, Soon, OfSwarm}.Plain(
		fmt.Sprintf("a round trip between managers takes %s, which can cause needless elections", trip), "run `"+command+"`"))
}
