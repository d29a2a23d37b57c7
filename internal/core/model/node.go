package model

import (
	"strings"

	"github.com/skep-dev/skep/api"
)

// TakesTasks reports whether new tasks may be placed on a node: it is ready, and neither paused
// nor drained.
func TakesTasks(n *api.Node) bool {
	return n.GetStatus().GetState() == api.NodeStatus_READY && n.GetSpec().GetAvailability() == api.NodeSpec_ACTIVE
}

// Architecture returns the Go name of a CPU architecture, which images use. Nodes may report the kernel's name.
func Architecture(name string) string {
	switch name = strings.ToLower(name); name {
	case "x86_64":
		return "amd64"
	case "aarch64":
		return "arm64"
	default:
		return name
	}
}

// NodeReady reports whether a node, which may be nil, has a session with the leader.
func NodeReady(n *api.Node) bool { return n.GetStatus().GetState() == api.NodeStatus_READY }
