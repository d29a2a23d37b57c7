package feature

import (
	"strconv"

	"github.com/skep-dev/skep/api"
)

// Level is a feature level: the version number of a swarm's state. A manager of a lower level takes no part in the swarm.
type Level uint32

// The levels that this release tells apart. Each release with migrations shifts them by one.
const (
	// LevelBase is the level of a node, a peer or a state that names none.
	LevelBase Level = 1
	// LevelPrevious is the level of PreviousVersion, whose workers are full members of the swarm.
	LevelPrevious Level = 22
	// LevelNewest is the level of this release, NewestVersion.
	LevelNewest Level = 23
)

// The first releases of LevelPrevious and LevelNewest.
const (
	PreviousVersion = "1.2.0"
	NewestVersion   = "1.3.0"
)

// LevelLabel is the engine label that advertises the level of a node.
const LevelLabel = "skep.level"

// LevelOf returns the level that a node supports, according to its description.
func LevelOf(d *api.NodeDescription) Level {
	n, err := strconv.ParseUint(d.GetEngine().GetLabels()[LevelLabel], 10, 32)
	if err != nil {
		return LevelBase
	}
	return max(Level(n), LevelBase)
}

// Manages reports whether a node is a manager, including one that is being promoted or demoted.
func Manages(n *api.Node) bool {
	return n.GetRole() == api.NodeRole_MANAGER || n.GetSpec().GetDesiredRole() == api.NodeRole_MANAGER
}
