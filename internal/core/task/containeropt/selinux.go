package containeropt

import (
	"path"
	"slices"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

// RelabelLabel is the service label that lists the bind mounts to relabel for SELinux, each as TARGET:z or TARGET:Z.
// Nodes that do not label containers ignore it, as `docker run` ignores those modes there.
const RelabelLabel = "skep.relabel"

// ReadRelabel parses the value of RelabelLabel into the modes by mount target.
func ReadRelabel(value string) (map[string]string, error) {
	modes := map[string]string{}
	if value == "" {
		return modes, nil
	}
	entries, err := splitList(value)
	if err != nil {
		return nil, model.Errorf(model.Invalid, "label %s=%s: %v", RelabelLabel, value, err)
	}
	for _, entry := range entries {
		if !path.IsAbs(entry) || !strings.HasSuffix(entry, ":z") && !strings.HasSuffix(entry, ":Z") {
			return nil, model.Errorf(model.Invalid, "label %s: %q must be the target of a bind mount with :z or :Z, such as /data:z", RelabelLabel,
				entry)
		}
		modes[path.Clean(entry[:len(entry)-len(":z")])] = entry[len(entry)-1:]
	}
	return modes, nil
}

// ValidLabelOption reports whether the security option label=value is well-formed.
func ValidLabelOption(value string) bool {
	part, text, _ := strings.Cut(value, ":")
	return value == "disable" || text != "" && slices.Contains([]string{"user", "role", "type", "level", "filetype"}, part)
}

// ChoosesSELinuxLabel reports whether a service with these options sets a part of its containers' SELinux label.
func (o *Options) ChoosesSELinuxLabel(c *api.ContainerSpec) bool {
	l := c.GetPrivileges().GetSelinuxContext()
	return l.GetUser()+l.GetRole()+l.GetType()+l.GetLevel() != "" || slices.ContainsFunc(o.SecurityOpt, func(v string) bool {
		name, rest := securityOpt(v)
		return name == "label" && rest != "disable"
	})
}

// DisablesSELinux reports whether the options remove the SELinux label of containers.
func (o *Options) DisablesSELinux() bool {
	return slices.ContainsFunc(o.SecurityOpt, func(v string) bool {
		name, rest := securityOpt(v)
		return name == "label" && rest == "disable"
	})
}
