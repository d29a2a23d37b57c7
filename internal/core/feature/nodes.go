package feature

import (
	"cmp"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/engineversion"
	"github.com/skep-dev/skep/internal/core/model"
)

// Supported reports whether a node runs this release of Skep or the previous one, and so can do all that managers ask.
// Docker Engines and outdated nodes cannot, and one that has not described itself is not known to.
func Supported(d *api.NodeDescription) bool { return LevelOf(d) >= LevelPrevious }

// HoldsCommands reports whether a node holds a one-off command until its client has attached. Docker Engines and nodes of
// 1.2.0 start it at once.
func HoldsCommands(d *api.NodeDescription) bool { return LevelOf(d) >= LevelNewest }

// KeepsImplicitVolumes reports whether a node passes a task's files on to its successor, and renews those of its image.
func KeepsImplicitVolumes(d *api.NodeDescription) bool { return LevelOf(d) >= LevelNewest }

// Outdated reports whether a node runs a release of Skep before the previous one.
func Outdated(d *api.NodeDescription) bool { return model.IsSkep(d) && !Supported(d) }

// IsOlderManager reports whether a node is a manager that runs Skep of a level below the given one.
func IsOlderManager(n *api.Node, level Level) bool {
	return Manages(n) && model.IsSkep(n.GetDescription()) && LevelOf(n.GetDescription()) < level
}

// VersionOf returns the version of Skep that a node runs.
func VersionOf(n *api.Node) string {
	return cmp.Or(engineversion.Skep(n.GetDescription().GetEngine().GetEngineVersion()), "of an unknown version")
}

// CheckNode returns the error of Lacks unless a node is Supported.
func CheckNode(n *api.Node) error {
	if Supported(n.GetDescription()) {
		return nil
	}
	return Lacks(n)
}

// Lacks returns the error for a node that does not serve a call.
func Lacks(n *api.Node) error {
	if model.Foreign(n.GetDescription()) {
		return model.Errorf(model.Precondition, "node %s runs Docker Engine, which does not support this", model.NodeName(n))
	}
	return model.Errorf(model.Precondition, "node %s runs Skep %s, which is too old for this: upgrade it with `skep nodes upgrade`",
		model.NodeName(n), VersionOf(n))
}
