package sched

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
)

// projectVolumes rejects the nodes that would start a task on a project volume or a scratch path without its initial
// files and owners.
func projectVolumes(t *api.Task) filter {
	level, what := feature.LevelProjects, "the volumes of --copy-files"
	switch {
	case volumespec.HasV2Archive(t.GetSpec()):
		level, what = feature.LevelSafeguards, "the scratch paths, links, modes or owners of the project's files"
	case !volumespec.HasProjectVolume(t.GetSpec()):
		return filter{}
	}
	why := plural("Docker Engine or an older version of Skep cannot prepare " + what + " on %s")
	return filter{"ProjectVolumes", why, func(n *node) bool { return feature.LevelOf(n.GetDescription()) >= level }}
}
