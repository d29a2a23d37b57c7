package model

import (
	"regexp"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
)

// The options that make a service a CSI driver.
const (
	csiOption       = "csi"
	csiDriverOption = "csi.driver"
)

// The values of CSILabel.
const (
	CSINode       = "node"
	CSIController = "controller"
	CSIBoth       = "both"
)

// CSIService describes the CSI driver that a service runs. The zero value means that it runs none.
type CSIService struct {
	// Role is the value of CSILabel.
	Role string
	// Driver is the name that volumes use for the driver.
	Driver string
}

// Node reports whether the service mounts volumes on its nodes.
func (c CSIService) Node() bool { return c.Role == CSINode || c.Role == CSIBoth }

// Controller reports whether the service creates and attaches volumes.
func (c CSIService) Controller() bool { return c.Role == CSIController || c.Role == CSIBoth }

// CSIServiceOf returns the driver that the labels of a service declare.
func CSIServiceOf(service *api.Annotations) CSIService {
	return CSIService{Role: service.GetLabels()[CSILabel], Driver: service.GetLabels()[OptionLabel(csiDriverOption)]}
}

var csiDriverName = regexp.MustCompile(`^[a-zA-Z0-9]([a-zA-Z0-9._-]{0,61}[a-zA-Z0-9])?$`)

func (c *CSIService) readDriver(value string) error {
	if !csiDriverName.MatchString(value) {
		return Invalidf("a driver's name has up to 63 letters, digits, dots, dashes and underscores, and begins and ends with a letter or digit")
	}
	c.Driver = value
	return nil
}

// Check returns an error unless both labels are set, or neither.
func (c CSIService) Check() error {
	if (c.Role == "") != (c.Driver == "") {
		return Invalidf("a CSI driver needs both labels: set %s to node, controller or both, and %s to the name that volumes use",
			CSILabel, OptionLabel(csiDriverOption))
	}
	return nil
}

// CSIControllerPlugin is the type under which a node lists the CSI controllers that it runs among its plugins.
const CSIControllerPlugin = "csicontroller"

// IsClusterMount reports whether a mount is of a cluster volume.
func IsClusterMount(m *api.Mount) bool { return m.GetType() == api.Mount_CLUSTER }

// GroupPrefix begins the source of a cluster mount that accepts any volume of a group.
const GroupPrefix = "group:"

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
