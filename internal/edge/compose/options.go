package compose

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// options returns labels for the settings that the service API has no field for. Each label has the meaning of the
// `docker run` flag that it is named after.
func options(at string, c types.ServiceConfig, d *types.DeployConfig) (map[string]string, error) {
	out := map[string]string{}
	set := func(flag, value string) {
		if value != "" {
			out[containeropt.OptionLabel(flag)] = value
		}
	}
	list := func(flag string, values []string) {
		if len(values) > 0 {
			set(flag, containeropt.OptionList(values))
		}
	}
	number := func(flag string, n int64) {
		if n != 0 {
			set(flag, strconv.FormatInt(n, 10))
		}
	}
	truth := func(flag string, on bool) {
		if on {
			set(flag, "true")
		}
	}
	truth("privileged", c.Privileged)
	truth("oom-kill-disable", c.OomKillDisable)
	number("shm-size", int64(c.ShmSize))
	number("cpu-shares", c.CPUShares)
	number("cpu-period", c.CPUPeriod)
	number("cpu-quota", c.CPUQuota)
	number("cpu-rt-period", c.CPURTPeriod)
	number("cpu-rt-runtime", c.CPURTRuntime)
	set("cpuset-cpus", c.CPUSet)
	set("uts", c.Uts)
	set("cgroupns", c.Cgroup)
	set("cgroup-parent", c.CgroupParent)
	set("domainname", c.DomainName)
	set("mac-address", c.MacAddress)
	if c.UserNSMode == containeropt.UserNSAuto { // the label for host would need an admin, and a node that is not a Docker Engine
		set("userns", c.UserNSMode)
	}
	if c.Umask != nil {
		set("umask", fmt.Sprintf("%04o", *c.Umask))
	}
	list("storage-opt", pairs(c.StorageOpt))
	set("post-start", hooks(c.PostStart))
	set("pre-stop", hooks(c.PreStop))
	list("annotation", pairs(c.Annotations))
	list("device-cgroup-rule", c.DeviceCgroupRules)
	if b := c.BlkioConfig; b != nil {
		number("blkio-weight", int64(b.Weight))
		list("blkio-weight-device", each(b.WeightDevice, func(w types.WeightDevice) string { return fmt.Sprintf("%s:%d", w.Path, w.Weight) }))
		rate := func(t types.ThrottleDevice) string { return fmt.Sprintf("%s:%d", t.Path, t.Rate) }
		list("device-read-bps", each(b.DeviceReadBps, rate))
		list("device-write-bps", each(b.DeviceWriteBps, rate))
		list("device-read-iops", each(b.DeviceReadIOps, rate))
		list("device-write-iops", each(b.DeviceWriteIOps, rate))
	}
	var errs []error
	for _, space := range [...][2]string{{"pid", c.Pid}, {"ipc", c.Ipc}} {
		if strings.HasPrefix(space[1], "service:") || strings.HasPrefix(space[1], "container:") {
			errs = append(errs, fmt.Errorf("%s.%s: %s", at, space[0], tasksMove))
		}
		set(space[0], space[1])
	}
	devices := each(c.Devices, device)
	gpus := c.Gpus
	if r := d.Resources.Reservations; r != nil {
		for i, one := range r.Devices {
			switch {
			case one.Driver == "cdi":
				devices = append(devices, one.IDs...)
			case slices.Contains(one.Capabilities, "gpu"):
				gpus = append(slices.Clip(gpus), one)
			default:
				errs = append(errs, fmt.Errorf("%s.deploy.resources.reservations.devices[%d]: only devices with the capability gpu and "+
					"those with `driver: cdi` are supported", at, i))
			}
		}
	}
	list("device", devices)
	switch len(gpus) {
	case 0:
	case 1:
		set("gpus", gpuRequest(gpus[0]))
	default:
		errs = append(errs,
			fmt.Errorf("%s: it asks for GPUs twice: name all in one entry, either of gpus or of deploy.resources.reservations.devices", at))
	}
	return out, errors.Join(errs...)
}

// hooks encodes lifecycle hook commands in the format of their label.
func hooks(given []types.ServiceHook) string {
	if len(given) == 0 {
		return ""
	}
	return containeropt.HookList(each(given, func(h types.ServiceHook) containeropt.Hook {
		return containeropt.Hook{
			Command: h.Command, User: h.User, WorkingDir: h.WorkingDir, Environment: environment(h.Environment), Privileged: h.Privileged,
		}
	}))
}

// device formats a device for `docker run --device`. CDI devices have a name and no path.
func device(d types.DeviceMapping) string {
	switch {
	case !strings.HasPrefix(d.Source, "/"):
		return d.Source
	case d.Permissions != "" && d.Permissions != "rwm":
		return d.Source + ":" + d.Target + ":" + d.Permissions
	case d.Target != "" && d.Target != d.Source:
		return d.Source + ":" + d.Target
	default:
		return d.Source
	}
}

// gpuRequest formats a request for `docker run --gpus`.
func gpuRequest(r types.DeviceRequest) string {
	switch {
	case len(r.IDs) > 0:
		return "device=" + strings.Join(r.IDs, ",")
	case r.Count > 0:
		return strconv.FormatInt(int64(r.Count), 10)
	default:
		return "all"
	}
}

// security splits security options into those that the service API has fields for and the rest, which become a
// label. Seccomp profiles are read from their files, relative to dir.
func security(at, dir string, given []string) (*swarm.Privileges, []string, error) {
	var out swarm.Privileges
	var others []string
	for _, o := range given {
		name, value, _ := strings.Cut(strings.Replace(o, ":", "=", 1), "=")
		switch {
		case name == "no-new-privileges":
			out.NoNewPrivileges = value != "false"
		case name == "seccomp" && value == "unconfined":
			out.Seccomp = &swarm.SeccompOpts{Mode: swarm.SeccompModeUnconfined}
		case name == "seccomp" && value != "" && value != "builtin":
			if !filepath.IsAbs(value) {
				value = filepath.Join(dir, value)
			}
			profile, err := os.ReadFile(value)
			if err != nil {
				return nil, nil, fmt.Errorf("%s.security_opt: read the seccomp profile: %w", at, err)
			}
			out.Seccomp = &swarm.SeccompOpts{Mode: swarm.SeccompModeCustom, Profile: profile}
		case name == "seccomp":
		case name == "apparmor" && value == "unconfined":
			out.AppArmor = &swarm.AppArmorOpts{Mode: swarm.AppArmorModeDisabled}
		default:
			others = append(others, strings.TrimSuffix(name+"="+value, "="))
		}
	}
	if out.Seccomp == nil && out.AppArmor == nil && !out.NoNewPrivileges {
		return nil, others, nil
	}
	return &out, others, nil
}

// checkModes rejects sharing modes and other choices that swarm containers do not support.
func checkModes(at string, c types.ServiceConfig) error {
	var errs []error
	refuse := func(key, why string) { errs = append(errs, fmt.Errorf("%s.%s: %s", at, key, why)) }
	switch c.Runtime {
	case "", "runc", "crun", "io.containerd.runc.v2":
	case "nvidia":
		refuse("runtime", "the nodes run containers with their own OCI runtime: ask for GPUs with `gpus: all`")
	default:
		refuse("runtime", fmt.Sprintf("the nodes run containers with their own OCI runtime, not with %q: remove the key runtime, "+
			"and use an image for Linux", c.Runtime))
	}
	if c.UserNSMode != "" && c.UserNSMode != "host" && c.UserNSMode != containeropt.UserNSAuto {
		refuse("userns_mode", fmt.Sprintf("%q must be auto or host", c.UserNSMode))
	}
	if c.Isolation != "" && c.Isolation != "default" {
		refuse("isolation", onlyWindows)
	}
	switch mode := c.NetworkMode; {
	case mode == "" || slices.Contains(netspec.PredefinedNetworks(), mode) || mode == "default":
	case strings.HasPrefix(mode, "service:") || strings.HasPrefix(mode, "container:"):
		refuse("network_mode", tasksMove)
	default:
		refuse("network_mode", fmt.Sprintf("%q must be host, none or bridge; name other networks below networks", mode))
	}
	return errors.Join(errs...)
}

// pairs returns KEY=value for each pair, in order.
func pairs(m map[string]string) []string {
	var out []string
	for _, key := range slices.Sorted(maps.Keys(m)) {
		out = append(out, key+"="+m[key])
	}
	return out
}

func each[A, B any](list []A, convert func(A) B) []B {
	out := make([]B, 0, len(list))
	for _, a := range list {
		out = append(out, convert(a))
	}
	return out
}
