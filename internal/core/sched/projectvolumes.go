package sched

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
)

// projectVolumes rejects the nodes that would start a task on a project volume without its initial files and owner.
func projectVolumes(t *api.Task) filter {
	if !volumespec.HasProjectVolume(t.GetSpec()) {
		return filter{}
	}
	why := plural("Docker Engine or an older version of Skep cannot prepare the volumes of --copy-files on %s")
	return filter{"ProjectVolumes", why, func(n *node) bool { return feature.LevelOf(n.GetDescription()) >= feature.LevelProjects }}
}
