// Package upgrade decides the steps of `skep nodes upgrade`: the order of the nodes, which to skip, when to wait and when
// to stop. Its functions are pure and look only at what the nodes run, so a repeated upgrade resumes by itself. It leaves
// installing to package provision.
package upgrade

import (
	"cmp"
	"slices"
	"strings"

	"github.com/coreos/go-semver/semver"
)

// Node is a member of the swarm.
type Node struct {
	ID   string `json:"node_id"`
	Name string `json:"node"`
	// Host is its SSH address; empty if the user did not give it.
	Host string `json:"host"`
	// Version is what its daemon runs, and Registered what it last reported to the managers. Neither has a commit.
	Version    string `json:"version"`
	Registered string `json:"-"`
	Manager    bool   `json:"manager"`
	Leader     bool   `json:"leader"`
	// Engine is set for a Docker Engine.
	Engine bool `json:"-"`
	// Ready is set if it has a session with the leader, and Reachable if it takes part in Raft.
	Ready     bool `json:"-"`
	Reachable bool `json:"-"`
	// StartFault is why it cannot start tasks; empty if it can.
	StartFault string `json:"-"`
}

// Action is what an upgrade does with a node.
type Action string

// The actions. Omit is for an old node that the user did not give.
const (
	Install Action = "upgrade"
	Skip    Action = "skip"
	Omit    Action = "omit"
)

// Step is the plan for one node.
type Step struct {
	Node

	Action Action `json:"action"`
	// Reason explains Skip and Omit.
	Reason string `json:"reason,omitempty"`
}

// Plan returns a step for each node that was given or stays old. Those to upgrade come first, in their order: managers
// that take no part in Raft, the other managers with the leader last, so that leadership changes once, and then workers.
func Plan(target string, nodes []Node) []Step {
	var steps []Step
	for _, n := range nodes {
		isOld := !n.Engine && compare(n.Version, target) < 0
		switch {
		case n.Host == "" && isOld:
			steps = append(steps, Step{n, Omit, "it was not given, and stays old"})
		case n.Host == "":
		case n.Engine:
			steps = append(steps, Step{n, Skip, "it is a Docker Engine"})
		case isOld:
			steps = append(steps, Step{Node: n, Action: Install})
		case n.Version == target:
			steps = append(steps, Step{n, Skip, "it runs this version"})
		default:
			steps = append(steps, Step{n, Skip, "it runs a newer version"})
		}
	}
	slices.SortFunc(steps, func(x, y Step) int {
		return cmp.Or(x.rank()-y.rank(), cmp.Compare(x.Name, y.Name), cmp.Compare(x.ID, y.ID))
	})
	return steps
}

func (s Step) rank() int {
	switch {
	case s.Action == Omit:
		return 5
	case s.Action == Skip:
		return 4
	case !s.Manager:
		return 3
	case s.Leader:
		return 2
	case s.Reachable:
		return 1
	}
	return 0
}

// Names returns the nodes of the steps that have an action.
func Names(steps []Step, action Action) (names []string) {
	for _, s := range steps {
		if s.Action == action {
			names = append(names, s.Name)
		}
	}
	return names
}

// RestartsManager reports whether a plan upgrades a manager.
func RestartsManager(steps []Step) bool {
	return len(steps) > 0 && steps[0].Action == Install && steps[0].Manager
}

// compare orders versions.
func compare(x, y string) int { return parse(x).Compare(parse(y)) }

// parse reads a version. One that cannot be read is the oldest.
func parse(version string) semver.Version {
	v, err := semver.NewVersion(version)
	if err != nil {
		return semver.Version{}
	}
	return *v
}

// number returns a version without -dev.
func number(version string) string { return strings.TrimSuffix(version, "-dev") }
