package upgrade

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skep-dev/skep/internal/core/status/health"
)

// SettleTime is how long nothing must be wrong after a node's upgrade, because the managers notice failures with a delay.
const SettleTime = 5 * time.Second

// Service is a service with its health, as in `skep status`.
type Service struct{ ID, Name, Health string }

// Works reports whether a service needs no attention.
func (s Service) Works() bool {
	return slices.Contains([]string{health.Healthy, health.Idle, health.Complete}, s.Health)
}

// View is the state of an upgrade.
type View struct {
	Target string
	// Fault is why the state of the swarm could not be read; empty if it could.
	Fault string
	Nodes []Node
	// Voters counts the managers that vote, and Reachable those of them that the leader reaches.
	Voters, Reachable int
	// Before has the services before the last installer ran, or at the start, and Services the current ones.
	Before, Services []Service
	// IgnoreUnhealthy is set if the user accepts the services that do not work at the start.
	IgnoreUnhealthy bool
	// Last is the ID of the node whose installer ran last; empty before the first.
	Last string
	// InstallerFailed is set if that installer has failed. Its node may still return, and is unlocked meanwhile.
	InstallerFailed bool
	// Waited is the time since then, or since the start, and Calm the part of it since Obstacle last returned something.
	Waited, Calm, Timeout time.Duration
}

// Verdict is the kind of a Decision.
type Verdict int

// The verdicts.
const (
	Proceed Verdict = iota
	Wait
	Stop
	Done
)

// Decision is what to do now.
type Decision struct {
	Verdict Verdict
	// Node is the one to upgrade, for Proceed.
	Node Node
	// Reason explains Stop, and Wait unless the swarm only has to settle.
	Reason string
}

// Next decides what to do now.
func Next(v View) Decision {
	obstacle, steps := Obstacle(v), Plan(v.Target, v.Nodes)
	switch {
	case obstacle != "" && v.Waited >= v.Timeout:
		return Decision{Verdict: Stop, Reason: obstacle}
	case obstacle != "", v.Last != "" && v.Calm < SettleTime:
		return Decision{Verdict: Wait, Reason: obstacle}
	case v.InstallerFailed:
		return Decision{Verdict: Stop, Reason: "the node runs " + v.Target + ", but its installation may be incomplete"}
	case len(steps) > 0 && steps[0].Action == Install:
		return Decision{Verdict: Proceed, Node: steps[0].Node}
	}
	return Decision{Verdict: Done}
}

// Obstacle returns why the upgrade cannot continue or end now, or "".
func Obstacle(v View) string {
	if v.Fault != "" {
		return v.Fault
	}
	for _, n := range v.Nodes {
		if fault := v.faultOf(n); fault != "" {
			return "node " + n.Name + " " + fault
		}
	}
	for _, s := range v.Services {
		if !s.Works() && slices.ContainsFunc(v.Before, func(was Service) bool { return was.ID == s.ID && was.Health == health.Healthy }) {
			return fmt.Sprintf("service %s was healthy, and is now %s", s.Name, s.Health)
		}
		if !s.Works() && v.NeedsAllServices() {
			return fmt.Sprintf("service %s is %s, and some nodes run %s already (give --ignore-unhealthy if that is not the cause)",
				s.Name, s.Health, v.Target)
		}
	}
	if steps := Plan(v.Target, v.Nodes); RestartsManager(steps) {
		return v.quorumRisk(steps[0].Node)
	}
	return ""
}

// NeedsAllServices reports whether the upgrade begins only if all services work, because an earlier run may have broken
// one.
func (v View) NeedsAllServices() bool {
	isUpgraded := func(n Node) bool { return !n.Engine && n.Version == v.Target }
	isResumed := slices.ContainsFunc(v.Nodes, isUpgraded) && Names(Plan(v.Target, v.Nodes), Install) != nil
	return isResumed && v.Last == "" && !v.IgnoreUnhealthy
}

// faultOf says what is wrong with a node that takes part in the upgrade.
func (v View) faultOf(n Node) string {
	switch {
	case n.Host == "" || n.Engine:
		return ""
	case n.ID == v.Last && n.Version != v.Target:
		return "still runs " + n.Version
	case v.isLeftBehind(n):
		return ""
	case !n.Ready:
		return "is not ready"
	case n.Registered != n.Version:
		return "has not registered with the managers since its restart"
	case n.Manager && !n.Reachable:
		return "is not reachable as a manager"
	case n.StartFault != "" && n.Version == v.Target:
		return "cannot start tasks: " + n.StartFault
	}
	return ""
}

// isLeftBehind reports whether a node may be a manager that the others have migrated without. Only its upgrade brings
// it back.
func (v View) isLeftBehind(n Node) bool {
	isUpgradedManager := func(other Node) bool { return other.Manager && !other.Engine && other.Version == v.Target }
	isOldManager := n.Manager && compare(n.Version, v.Target) < 0
	return isOldManager && !n.Reachable && slices.ContainsFunc(v.Nodes, isUpgradedManager)
}

// quorumRisk says why a manager must not be restarted. One or two managers always lose their quorum for a moment.
func (v View) quorumRisk(next Node) string {
	if !next.Reachable {
		return ""
	}
	var working int
	var failed []string
	for _, n := range v.Nodes {
		switch {
		case !n.Manager:
		case n.Ready && n.Reachable:
			working++
		default:
			failed = append(failed, n.Name)
		}
	}
	working = min(working, v.Reachable)
	if v.Voters < 3 || working-1 > v.Voters/2 {
		return ""
	}
	text := fmt.Sprintf("restarting %s would end the quorum, because only %d of %d managers work", next.Name, working, v.Voters)
	if len(failed) > 0 {
		text += ": start or remove " + strings.Join(failed, ", ")
	}
	return text
}
