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
	// CopiesAuto is CopiesShared where a deployment has chosen that for the replicas of a service, and no user has.
	CopiesAuto = "auto"
)

// CopiesOf returns CopiesShared or CopiesSeparate, as a mount's CopiesLabel says, or "".
func CopiesOf(m *api.Mount) string {
	value := m.GetVolumeOptions().GetLabels()[CopiesLabel]
	if value == CopiesAuto {
		return CopiesShared
	}
	return value
}

// WrittenCopies is CopiesOf if a user has chosen the value, and otherwise "".
func WrittenCopies(m *api.Mount) string {
	if m.GetVolumeOptions().GetLabels()[CopiesLabel] == CopiesAuto {
		return ""
	}
	return CopiesOf(m)
}

// IsSharedVolume reports whether a mount IsNodeVolume, and all its tasks must use one copy.
func IsSharedVolume(m *api.Mount) bool { return CopiesOf(m) == CopiesShared && IsNodeVolume(m) }

// HasSharedVolume reports whether any mount of a task IsSharedVolume.
func HasSharedVolume(spec *api.TaskSpec) bool {
	return slices.ContainsFunc(spec.GetContainer().GetMounts(), IsSharedVolume)
}
