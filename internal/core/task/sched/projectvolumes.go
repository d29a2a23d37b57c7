package sched

import (
	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
)

// projectVolumes rejects Docker Engines for a task with a project volume or a scratch path, which they would start without
// its initial files and owners.
func projectVolumes(t *api.Task) filter {
	what := "the volumes of --copy-files"
	switch {
	case volumespec.HasV2Archive(t.GetSpec()):
		what = "the scratch paths, links, modes or owners of the project's files"
	case !volumespec.HasProjectVolume(t.GetSpec()):
		return filter{}
	}
	return filter{"ProjectVolumes", plural("Docker Engine cannot prepare " + what + " on %s"), runsSkep}
}
