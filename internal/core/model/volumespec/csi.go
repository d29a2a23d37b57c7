package volumespec

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
)

// CSIControllerPlugin is the type under which a node lists the CSI controllers that it runs among its plugins.
const CSIControllerPlugin = "csicontroller"

// IsClusterMount reports whether a mount is of a cluster volume.
func IsClusterMount(m *api.Mount) bool { return m.GetType() == api.Mount_CLUSTER }

// GroupPrefix begins the source of a cluster mount that accepts any volume of a group.
const GroupPrefix = "group:"

// IsGroupMount reports whether a mount gives each slot a cluster volume of a group.
func IsGroupMount(m *api.Mount) bool {
	return IsClusterMount(m) && strings.HasPrefix(m.GetSource(), GroupPrefix)
}

// VolumeOrGroup returns the name that decides which stack owns the source of a mount.
func VolumeOrGroup(m *api.Mount) string {
	if IsClusterMount(m) {
		return strings.TrimPrefix(m.GetSource(), GroupPrefix)
	}
	return m.GetSource()
}

// HasClusterMount reports whether a task mounts a cluster volume.
func HasClusterMount(spec *api.TaskSpec) bool {
	return slices.ContainsFunc(spec.GetContainer().GetMounts(), IsClusterMount)
}

// VolumeFenceLabel marks a task that is fenced because the scheduler gave it a cluster volume with a single writer.
const VolumeFenceLabel = "skep.volume-fence"

// FencedTask reports whether a task runs only while its node holds a lease.
func FencedTask(t *api.Task) bool {
	return Fenced(t.GetServiceAnnotations()) || t.GetAnnotations().GetLabels()[VolumeFenceLabel] != ""
}
