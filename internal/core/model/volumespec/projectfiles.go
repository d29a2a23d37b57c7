package volumespec

import (
	"slices"

	"github.com/skep-dev/skep/api"
)

const (
	// FilesLabel marks the services of a stack whose relative bind mounts are converted, and the resulting volumes.
	FilesLabel = "skep.files"
	// FilesCopy is its only value.
	FilesCopy = "copy"
	// FilesSourceLabel marks the configs and secrets that hold files of a project. Its value is their path in the project.
	FilesSourceLabel = "skep.files.source"

	// SeedDir is the target of the secrets that hold the initial files of project volumes. The files SeedDir/VOLUME/PART,
	// joined in the order of their names, are a tar archive. The container does not see them.
	SeedDir = "/run/skep/seeds"
)

// HasProjectVolume reports whether a task mounts a volume that replaces a directory of its project.
func HasProjectVolume(spec *api.TaskSpec) bool {
	return slices.ContainsFunc(spec.GetContainer().GetMounts(), func(m *api.Mount) bool {
		return m.GetVolumeOptions().GetLabels()[FilesLabel] == FilesCopy
	})
}
