package docker

import (
	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/core/network/netspec"
)

// BuiltinNetwork reports whether a container's network mode or the name of a network means one
// that every node has. No mode at all is "default", which is "bridge".
func BuiltinNetwork(name string) bool {
	return name == "" || name == "default" || netspec.PredefinedNetwork(name)
}

// OnBridge reports whether a network mode means the node's own bridge.
func OnBridge(mode container.NetworkMode) bool {
	return mode == "" || mode == "default" || mode == "bridge"
}
