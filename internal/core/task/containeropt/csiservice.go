package containeropt

import (
	"regexp"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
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
	return CSIService{Role: service.GetLabels()[volumespec.CSILabel], Driver: service.GetLabels()[OptionLabel(csiDriverOption)]}
}

var csiDriverName = regexp.MustCompile(`^[a-zA-Z0-9]([a-zA-Z0-9._-]{0,61}[a-zA-Z0-9])?$`)

func (c *CSIService) readDriver(value string) error {
	if !csiDriverName.MatchString(value) {
		return model.Invalidf("a driver's name has up to 63 letters, digits, dots, dashes and underscores, " +
			"and begins and ends with a letter or digit")
	}
	c.Driver = value
	return nil
}

// Check returns an error unless both labels are set, or neither.
func (c CSIService) Check() error {
	if (c.Role == "") != (c.Driver == "") {
		return model.Invalidf("a CSI driver needs both labels: set %s to node, controller or both, and %s to the name that volumes use",
			volumespec.CSILabel, OptionLabel(csiDriverOption))
	}
	return nil
}
