package ocispec

import (
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/core/task/startable"
)

// defaultCapabilities are what Docker gives.
func defaultCapabilities() []string {
	names := containeropt.DefaultCapabilities()
	for i, name := range names {
		names[i] = "CAP_" + name
	}
	return names
}

// capabilities applies CapAdd and CapDrop as Docker does.
func capabilities(host *container.HostConfig, m *Machine) ([]string, error) {
	add, addAll, err := capabilityNames(host.CapAdd)
	if err != nil {
		return nil, err
	}
	drop, dropAll, err := capabilityNames(host.CapDrop)
	if err != nil {
		return nil, err
	}
	if host.Privileged {
		return m.Capabilities, nil
	}
	set := defaultCapabilities()
	switch {
	case addAll:
		set = slices.Clone(m.Capabilities)
	case dropAll:
		set = nil
	}
	set = slices.DeleteFunc(set, func(c string) bool { return slices.Contains(drop, c) })
	for _, c := range add { // one that is dropped as well stays, unless ALL was added
		if !slices.Contains(set, c) && (!addAll || !slices.Contains(drop, c)) {
			set = append(set, c)
		}
	}
	return set, nil
}

// capabilityNames returns the full names of what a user listed, and whether ALL was among it.
func capabilityNames(names []string) (list []string, all bool, err error) {
	for _, n := range names {
		n = strings.ToUpper(n)
		if n == "ALL" {
			all = true
			continue
		}
		if !strings.HasPrefix(n, "CAP_") {
			n = "CAP_" + n
		}
		if err := startable.CheckCapability(n); err != nil {
			return nil, false, err
		}
		list = append(list, n)
	}
	return list, all, nil
}

// granted returns the capabilities of a process. One of another user than root has no effective
// ones; what its programs may gain stays bounded by the set.
func granted(set []string, user specs.User) *specs.LinuxCapabilities {
	out := &specs.LinuxCapabilities{Bounding: set}
	if user.UID == 0 {
		out.Effective, out.Permitted = set, set
	}
	return out
}
