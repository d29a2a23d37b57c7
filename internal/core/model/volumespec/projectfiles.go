package volumespec

import (
	"path"
	"slices"
	"strings"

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
	// SeedV2 follows the number in the name of a PART if the seed has links, owners or modes that Skep 1.0 cannot unpack.
	SeedV2 = ".v2"

	// ScratchDir is like SeedDir for scratch paths, which a task may change and which are discarded with it. The files are
	// ScratchDir/TARGET/PART.
	ScratchDir = "/run/skep/scratch"
	// ScratchEntry is the entry of that archive which the container sees at /TARGET.
	ScratchEntry = "data"
	// ScratchBytes limits the scratch paths of one task together.
	ScratchBytes = 64 << 20

	// WritableAdvice says how to make a read-only copy writable.
	WritableAdvice = "declare the path below x-skep.files in the compose file: as volume to keep what the program writes, " +
		"or as scratch to discard that with the task"
)

// IsSeedTarget reports whether the target of a secret makes it a part of a seed.
func IsSeedTarget(target string) bool { return strings.HasPrefix(target, SeedDir+"/") }

// IsScratchTarget reports whether the target of a secret makes it a part of a scratch path.
func IsScratchTarget(target string) bool { return strings.HasPrefix(target, ScratchDir+"/") }

// IsArchiveTarget reports whether a node unpacks the secret with a target, instead of mounting it.
func IsArchiveTarget(target string) bool { return IsSeedTarget(target) || IsScratchTarget(target) }

// HasV2Archive reports whether a task has a scratch path, or a seed that Skep 1.0 cannot unpack.
func HasV2Archive(spec *api.TaskSpec) bool {
	return slices.ContainsFunc(spec.GetContainer().GetSecrets(), func(r *api.SecretReference) bool {
		target := r.GetFile().GetName()
		return IsScratchTarget(target) || IsSeedTarget(target) && strings.Contains(path.Base(target), SeedV2)
	})
}

// OutsideProject reports whether a path leads out of the directory of its compose file.
func OutsideProject(name string) bool {
	first, _, _ := strings.Cut(name, "/")
	return first == ".." || first == "~"
}

// ShownPath returns a path of a project as a compose file writes it.
func ShownPath(name string) string {
	if name == "." || OutsideProject(name) {
		return name
	}
	return "./" + name
}

// IsProjectVolume reports whether a mount is of a volume that replaces a path of its project.
func IsProjectVolume(m *api.Mount) bool {
	return m.GetVolumeOptions().GetLabels()[FilesLabel] == FilesCopy
}

// HasProjectVolume reports whether a task has such a mount.
func HasProjectVolume(spec *api.TaskSpec) bool {
	return slices.ContainsFunc(spec.GetContainer().GetMounts(), IsProjectVolume)
}
