package ocispec

import (
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/container"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// security is the parsed form of HostConfig.SecurityOpt.
type security struct {
	noNewPrivileges bool
	seccomp         string   // "unconfined", a profile in JSON, or empty or "builtin" for the default
	openPaths       bool     // systempaths=unconfined
	appArmor        string   // the profile's name; empty is the default
	labels          []string // the values of the options label=…
	// writableCgroups says whether processes may change their container's cgroup; nil leaves that to
	// privileged containers.
	writableCgroups *bool
}

// CheckSecurity refuses capabilities and security options that a container cannot have here.
func CheckSecurity(host *container.HostConfig, m *Machine) error {
	caps, err := capabilities(host, m)
	if err != nil {
		return err
	}
	sec, err := readSecurity(host, m)
	if err != nil {
		return err
	}
	_, err = sec.filter(host, caps, m)
	return err
}

// readSecurity reads HostConfig.SecurityOpt.
func readSecurity(host *container.HostConfig, m *Machine) (security, error) {
	out := security{noNewPrivileges: m.NoNewPrivileges}
	for _, o := range host.SecurityOpt {
		key, value, ok := strings.Cut(o, "=")
		if !ok {
			key, value, ok = strings.Cut(o, ":")
		}
		switch {
		case key == "no-new-privileges", key == "writable-cgroups":
			set, err := true, error(nil)
			if ok {
				set, err = strconv.ParseBool(value)
			}
			if err != nil {
				return out, model.Errorf(model.Invalid, "invalid --security-opt 2: %q", o)
			}
			if key == "writable-cgroups" {
				out.writableCgroups = &set
			} else {
				out.noNewPrivileges = set
			}
		case o == "disable": // which is label=disable, as old scripts have it
			out.labels = append(out.labels, o)
		case !ok:
			return out, model.Errorf(model.Invalid, "invalid --security-opt 1: %q", o)
		case key == "seccomp":
			out.seccomp = value
		case key == "apparmor":
			if err := checkAppArmor(value, m); err != nil {
				return out, err
			}
			out.appArmor = value
		case key == "label":
			if err := checkLabelOption(value, m); err != nil {
				return out, err
			}
			out.labels = append(out.labels, value)
		case key == "systempaths" && value == "unconfined":
			out.openPaths = true
		default:
			return out, model.Errorf(model.Invalid, "invalid --security-opt 2: %q", o)
		}
	}
	return out, nil
}

// writesCgroups reports whether a container's processes may change its cgroup.
func (s security) writesCgroups(host *container.HostConfig) bool {
	if s.writableCgroups != nil {
		return *s.writableCgroups
	}
	return host.Privileged
}

// hidePaths masks or write-protects the kernel files that expose or modify the host.
func (s security) hidePaths(spec *specs.Spec, host *container.HostConfig, m *Machine) {
	if s.openPaths {
		return
	}
	spec.Linux.MaskedPaths = host.MaskedPaths
	if host.MaskedPaths == nil {
		spec.Linux.MaskedPaths = append(docker.MaskedPaths(), m.Masked...)
	}
	spec.Linux.ReadonlyPaths = host.ReadonlyPaths
	if host.ReadonlyPaths == nil {
		spec.Linux.ReadonlyPaths = docker.ReadonlyPaths()
	}
}
