package ocispec

import (
	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// LabelOptions returns the values of a container's security options label=…, which change its SELinux labels.
func LabelOptions(host *container.HostConfig, m *Machine) ([]string, error) {
	sec, err := readSecurity(host, m)
	return sec.labels, err
}

// checkLabelOption refuses an option that is malformed or would have no effect on this machine.
func checkLabelOption(value string, m *Machine) error {
	if !containeropt.ValidLabelOption(value) {
		return model.Errorf(model.Invalid, "SELinux label option %q must be disable, or user, role, type, level or filetype with :VALUE", value)
	}
	if value != "disable" && !m.SELinux {
		return model.Errorf(model.Precondition, "SELinux label option %q needs a node with SELinux and the setting selinux-enabled: "+
			"leave the option out, or use label=disable", value)
	}
	return nil
}
