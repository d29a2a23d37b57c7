package volumespec

import (
	"slices"

	"github.com/skep-dev/skep/api"
)

// CopiesLabel is the label of a volume that says how its tasks use it. It is read from each service's mount.
const CopiesLabel = "skep.copies"

// The values of CopiesLabel.
const (
	// CopiesShared means that all tasks use one copy, and may write to it at once.
	CopiesShared = "shared"
	// CopiesSeparate means that the copy of each node is meant to have its own data.
	CopiesSeparate = "separate"
)

// CopiesOf returns the value of a mount's CopiesLabel, or "".
func CopiesOf(m *api.Mount) string { return m.GetVolumeOptions().GetLabels()[CopiesLabel] }

// IsSharedVolume reports whether a mount IsNodeVolume, and all its tasks must use one copy.
func IsSharedVolume(m *api.Mount) bool { return CopiesOf(m) == CopiesShared && IsNodeVolume(m) }

// HasSharedVolume reports whether any mount of a task IsSharedVolume.
func HasSharedVolume(spec *api.TaskSpec) bool {
	return slices.ContainsFunc(spec.GetContainer().GetMounts(), IsSharedVolume)
}
