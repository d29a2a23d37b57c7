package volumespec

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
)

// HasWritableMount reports whether a task can write to storage that the next task of its slot also mounts.
func HasWritableMount(spec *api.TaskSpec) bool {
	return slices.ContainsFunc(spec.GetContainer().GetMounts(), PersistsWrites)
}

// IsNodeVolume reports whether a mount, writable or not, is a volume on the node's own disk that outlives its task. A
// volume that was created with driver options before the service is not one, but only its node knows that.
func IsNodeVolume(m *api.Mount) bool {
	driver := m.GetVolumeOptions().GetDriverConfig()
	return m.GetType() == api.Mount_VOLUME && outlivesTask(m) &&
		(driver.GetName() == "" || driver.GetName() == "local") && len(driver.GetOptions()) == 0
}

// HasNodeVolume reports whether any mount of a task IsNodeVolume.
func HasNodeVolume(spec *api.TaskSpec) bool {
	return slices.ContainsFunc(spec.GetContainer().GetMounts(), IsNodeVolume)
}

// IsLocalVolume reports whether a mount IsNodeVolume, and is writable.
func IsLocalVolume(m *api.Mount) bool { return !m.GetReadonly() && IsNodeVolume(m) }

// HasLocalVolume reports whether any mount of a task IsLocalVolume.
func HasLocalVolume(spec *api.TaskSpec) bool {
	return slices.ContainsFunc(spec.GetContainer().GetMounts(), IsLocalVolume)
}

// PersistsWrites reports whether a mount is writable, and shared with the next task of the slot.
func PersistsWrites(m *api.Mount) bool { return !m.GetReadonly() && outlivesTask(m) }

func outlivesTask(m *api.Mount) bool {
	source := m.GetSource()
	perTask := strings.Contains(source, ".Task.ID") || strings.Contains(source, ".Task.Name") // in a template
	return source != "" && !perTask && m.GetType() != api.Mount_TMPFS && imagespec.MountedImage(m) == ""
}
