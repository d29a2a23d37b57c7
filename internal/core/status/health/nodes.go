package health

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/problemcode"
	"github.com/skep-dev/skep/internal/core/task/orch"
)

func isDown(n *api.Node) bool { return n.GetStatus().GetState() == api.NodeStatus_DOWN }

// unready returns the nodes that are down or do not respond.
func (e *evaluation) unready() []*api.Node {
	if e.unreadyNodes == nil {
		e.unreadyNodes = []*api.Node{}
		for n := range e.State.Nodes() {
			if n.GetStatus().GetState() != api.NodeStatus_READY {
				e.unreadyNodes = append(e.unreadyNodes, n)
			}
		}
	}
	return e.unreadyNodes
}

// nodeSince returns when a node entered its state, or its record's update time if that was under an earlier leader.
func (e *evaluation) nodeSince(n *api.Node) time.Time {
	return timeOf(cmp.Or(e.Observed.GetNodeSince()[n.GetId()], n.GetMeta().GetUpdatedAt()))
}

func (e *evaluation) nodeHealth(n *api.Node) string {
	switch state := n.GetStatus().GetState(); {
	case state == api.NodeStatus_DOWN:
		return Down
	case state == api.NodeStatus_UNKNOWN && e.lasted(e.nodeSince(n), Grace):
		return Unknown
	case state != api.NodeStatus_READY: // looking for a new leader, or restarting its daemon while its tasks run
		return Changing
	case nodespec.CannotStart(n):
		return Degraded
	case n.GetSpec().GetAvailability() != api.NodeSpec_ACTIVE:
		return Idle
	default:
		return Healthy
	}
}

// nodes returns the overview of all nodes, by host name.
func (e *evaluation) nodes() []*skepv1.NodeOverview {
	var list []*skepv1.NodeOverview
	for n := range e.State.Nodes() {
		o := &skepv1.NodeOverview{
			Id: n.GetId(), Hostname: n.GetDescription().GetHostname(), Role: strings.ToLower(n.GetRole().String()),
			State: strings.ToLower(n.GetStatus().GetState().String()), Availability: strings.ToLower(n.GetSpec().GetAvailability().String()),
			Address: n.GetStatus().GetAddr(), Message: n.GetStatus().GetMessage(), Health: e.nodeHealth(n),
		}
		if !e.State.Scoped() {
			o.ReadableBackups = e.Observed.GetReports()[n.GetId()].GetReadableBackups()
		}
		o.ProtectedBy, o.UnprotectedBy = nodespec.ProtectionsOf(n.GetDescription())
		if m := memberOn(n, e.Members); m != nil {
			o.Leader, o.Reachability = m.GetStatus().GetLeader(), strings.ToLower(m.GetStatus().GetReachability().String())
			if at, err := netip.ParseAddrPort(m.GetAddr()); err == nil && o.GetAddress() == "" {
				o.Address = at.Addr().String() // its session is local and has no remote address
			}
		}
		fenced := false
		for t := range e.State.TasksByNode(n.GetId()) {
			fenced = fenced || !ended(t) && volumespec.FencedTask(t)
			if orch.Runs(t, n) {
				o.RunningTasks++
			}
		}
		if !fenced { // its tasks are not fenced and may still be running
			o.Message = strings.TrimSuffix(o.GetMessage(), nodespec.LeasesOver)
		}
		if o.GetHealth() == Degraded {
			o.Message = "it cannot start tasks: " + nodespec.StartFault(n)
		}
		list = append(list, o)
	}
	slices.SortFunc(list, func(a, b *skepv1.NodeOverview) int {
		return cmp.Or(cmp.Compare(a.GetHostname(), b.GetHostname()), cmp.Compare(a.GetId(), b.GetId()))
	})
	return list
}

func nameAndID(n *api.Node) string {
	return fmt.Sprintf("%s (%s)", n.GetDescription().GetHostname(), n.GetId())
}

// nodeProblems reports the nodes that are down, with their consequences, and those whose state is unknown.
func nodeProblems(e *evaluation) []*skepv1.Problem {
	var down, unknown Groups
	lost := map[string][]*api.Node{}
	for n := range e.State.Nodes() {
		switch e.nodeHealth(n) {
		case Down:
			why := cmp.Or(strings.TrimSuffix(n.GetStatus().GetMessage(), nodespec.LeasesOver), "no reason is known")
			down.Add(why, nameAndID(n), e.nodeSince(n))
			lost[why] = append(lost[why], n)
		case Unknown:
			unknown.Add("", nameAndID(n), e.nodeSince(n))
		}
	}
	list := down.Problems(Type{problemcode.NodeDown, Outage, OfNodes}, func(why string, names []string) *skepv1.Problem {
		p := &skepv1.Problem{Severity: Outage, Text: listed("node", names) + pick(len(names), " is", " are") + " down: " + why}
		services := e.servicesHitBy(lost[why])
		if len(services) == 0 { // otherwise the command is that of the worst service
			p.Command = "skep events " + model.NodeName(lost[why][0])
		}
		attach(p, slices.Concat(services, e.managersAmong(lost[why])))
		for _, n := range lost[why] {
			e.nodeDown[n.GetId()] = p
		}
		return p
	})
	return append(list, unknown.Problems(Type{problemcode.NodeUnknown, Impaired, OfNodes}, func(_ string, names []string) *skepv1.Problem {
		return &skepv1.Problem{
			Text:    fmt.Sprintf("the state of %s and of the tasks there is unknown: no contact with the current leader yet", listed("node", names)),
			Command: "skep nodes",
		}
	})...)
}

// attachToNodes attaches each problem that needs a node which is down to that node's problem, and returns the others.
func (e *evaluation) attachToNodes(problems []*skepv1.Problem) (rest []*skepv1.Problem) {
	for _, p := range problems {
		if cause := e.nodeDown[e.needs[p]]; cause != nil {
			attach(cause, []*skepv1.Problem{p})
		} else {
			rest = append(rest, p)
		}
	}
	return rest
}

// machineProblems reports unmet host requirements.
func machineProblems(e *evaluation) []*skepv1.Problem {
	var lacks Groups
	for n := range e.State.Nodes() {
		for _, l := range nodespec.Lacks(n.GetDescription()) {
			if l.Name != backups.LacksRestic || len(backups.Targets(e.State)) > 0 {
				lacks.Add(l.Text+e.autoPruneAdvice(l), model.NodeName(n), time.Time{})
			}
		}
	}
	return lacks.Problems(Type{problemcode.HostRequirement, Soon, OfNodes}, func(text string, names []string) *skepv1.Problem {
		return &skepv1.Problem{Text: subject("node", names) + ": " + text}
	})
}
