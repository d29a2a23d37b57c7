package containerd

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// versionTimeout is the timeout of containerd's version request.
const versionTimeout = 2 * time.Second

// Info implements runtime.Engine. It works without containerd, so that managers and users can diagnose a node
// whose containerd is down; only the version is missing then.
func (e *Engine) Info(ctx context.Context) (runtime.Info, error) {
	ask, cancel := context.WithTimeout(e.ns(ctx), versionTimeout)
	defer cancel()
	v, err := e.client.Version(ask)
	if err != nil && ctx.Err() != nil {
		return runtime.Info{}, fmt.Errorf("query containerd's version: %w", err)
	}
	oci := e.runtimes.last()
	out := runtime.Info{
		ContainerdVersion: v.Version, RuntimeName: oci.Name, RuntimeVersion: oci.Version, StorageDriver: snapshotter,
		LogDriver:     cmp.Or(e.settings.Load().Log.Type, docker.DefaultLogDriver),
		CgroupVersion: "2", CgroupDriver: "cgroupfs", NCPU: cpus(), MemTotal: memTotal(), Architecture: unameArch(),
		OperatingSystem: operatingSystem(), Warnings: []string{}, CDIDevices: e.cdiDevices(), BootID: strings.TrimSpace(e.bootID),
	}
	for _, text := range oci.Warnings { // no problem, since another runtime works
		out.Warnings = append(out.Warnings, "WARNING: "+text)
	}
	if cgroupV1() {
		out.CgroupVersion = "1"
		out.Warnings = append(out.Warnings, "WARNING: Support for cgroup v1 is deprecated and planned to be removed by no later than May 2029")
	}
	if set := e.settings.Load(); set.Seccomp != "" {
		out.SeccompProfile = set.SeccompName
		out.Warnings = append(out.Warnings, "WARNING: daemon is not using the default seccomp profile")
	}
	out.Plugins = e.PluginFinder().Responding(ctx, announceTimeout)
	out.LimitsStorage = e.limitsStorage()
	if m, err := e.machine(); err == nil {
		out.Protections = m.Protections()
	}
	err = e.checkUserNS()
	out.UserNamespaces = err == nil
	if e.settings.Load().UserNSRemap != "" {
		out.Protections = append(out.Protections, nodespec.ProtectionUserNS)
		if err != nil {
			out.Warnings = append(out.Warnings, "WARNING: userns-remap is set, but containers cannot run in user namespaces: "+err.Error())
		}
	}
	if e.settings.Load().SELinux && !e.labelsContainers() {
		out.Warnings = append(out.Warnings, "WARNING: selinux-enabled is set, but the kernel has no SELinux policy: containers have no labels")
	}
	if !swapLimit() {
		out.Warnings = append(out.Warnings, "WARNING: No swap limit support")
	}
	var u unix.Utsname
	if err := unix.Uname(&u); err == nil {
		out.KernelVersion = unix.ByteSliceToString(u.Release[:])
	}
	return out, nil
}

func memTotal() int64 {
	var si unix.Sysinfo_t
	if unix.Sysinfo(&si) != nil {
		return 0
	}
	return int64(si.Totalram) * int64(si.Unit)
}

func operatingSystem() string {
	f, err := os.Open("/etc/os-release")
	if err != nil {
		return "Linux"
	}
	defer func() { _ = f.Close() }() // only read from
	scan := bufio.NewScanner(f)
	for scan.Scan() {
		if v, ok := strings.CutPrefix(scan.Text(), "PRETTY_NAME="); ok {
			if s, err := strconv.Unquote(v); err == nil {
				return s
			}
			return v
		}
	}
	return "Linux"
}
