package containerd

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/containerd/v2/core/containers"
	"github.com/containerd/containerd/v2/pkg/apparmor"
	"github.com/containerd/containerd/v2/pkg/oci"
	specs "github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/platform/checks"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/ocispec"
)

// machine returns the host properties that container specs depend on.
func (e *Engine) machine() (*ocispec.Machine, error) {
	caps, err := e.capabilities()
	if err != nil {
		return nil, fmt.Errorf("read own capabilities: %w", err)
	}
	set := e.settings.Load()
	return &ocispec.Machine{
		Runtime:         e.runtimes.last().Name,
		CPUs:            cpus(),
		CgroupV1:        cgroupV1(),
		SwapLimit:       swapLimit(),
		BlkioWeight:     blkioWeight(),
		AppArmor:        apparmor.HostSupports(),
		SELinux:         e.labelsContainers(),
		NoSeccomp:       checks.Seccomp() != nil,
		Seccomp:         set.Seccomp,
		Masked:          e.masked,
		Capabilities:    caps,
		MaxRlimits:      maxRlimits(caps),
		Devices:         hostDevices{},
		CgroupParent:    e.cfg.CgroupParent,
		Ulimits:         set.Ulimits,
		Init:            set.Init,
		NoNewPrivileges: set.NoNewPrivileges,
		InitProgram:     e.init,
	}, nil
}

// throttles returns the per-CPU thermal throttle counters. They are a side channel that would let a container
// infer what other workloads on the host compute.
func throttles() []string {
	found, _ := filepath.Glob("/sys/devices/system/cpu/cpu[0-9]*/thermal_throttle") // its only error is a bad pattern
	return found
}

func cpus() int { return runtime.NumCPU() }

// cgroupV1 reports whether the machine uses cgroup v1, alone or beside v2.
func cgroupV1() bool {
	var st unix.Statfs_t
	return unix.Statfs("/sys/fs/cgroup", &st) == nil && st.Type != unix.CGROUP2_SUPER_MAGIC
}

// swapLimit reports whether swap use can be limited.
func swapLimit() bool {
	if !cgroupV1() {
		return true
	}
	_, err := os.Stat("/sys/fs/cgroup/memory/memory.memsw.limit_in_bytes")
	return err == nil
}

// blkioWeight reports whether block I/O weights are supported, which needs a kernel scheduler or controller that
// honors them. The cgroup v2 root has no weight file, so its children are checked.
func blkioWeight() bool {
	files := []string{"/sys/fs/cgroup/blkio/blkio.weight", "/sys/fs/cgroup/blkio/blkio.bfq.weight"}
	if !cgroupV1() {
		files = []string{"/sys/fs/cgroup/io.cost.qos", "/sys/fs/cgroup/*/io.weight", "/sys/fs/cgroup/*/io.bfq.weight"}
	}
	return slices.ContainsFunc(files, func(pattern string) bool {
		found, err := filepath.Glob(pattern)
		return err == nil && len(found) > 0
	})
}

// unameArch is this machine's architecture as uname prints it.
func unameArch() string {
	switch runtime.GOARCH {
	case "amd64":
		return "x86_64"
	case "arm64":
		return "aarch64"
	case "arm":
		return "armv7l"
	}
	return runtime.GOARCH
}

// maxRlimits returns the highest rlimits that this process can grant: the kernel's limit on open files and,
// without CAP_SYS_RESOURCE, the process's own hard limits.
func maxRlimits(caps []string) map[string]uint64 {
	most := map[string]uint64{}
	if b, err := os.ReadFile("/proc/sys/fs/nr_open"); err == nil {
		if n, err := strconv.ParseUint(strings.TrimSpace(string(b)), 10, 64); err == nil {
			most["RLIMIT_NOFILE"] = n
		}
	}
	if slices.Contains(caps, "CAP_SYS_RESOURCE") {
		return most
	}
	for name, resource := range map[string]int{
		"RLIMIT_NOFILE": unix.RLIMIT_NOFILE, "RLIMIT_NPROC": unix.RLIMIT_NPROC, "RLIMIT_CORE": unix.RLIMIT_CORE,
	} {
		var own unix.Rlimit
		if unix.Getrlimit(resource, &own) == nil {
			most[name] = own.Max
		}
	}
	return most
}

// hostDevices implements ocispec.Devices.
type hostDevices struct{}

// At implements ocispec.Devices.
func (hostDevices) At(path, target string) ([]specs.LinuxDevice, error) {
	found := &specs.Spec{Linux: &specs.Linux{Resources: &specs.LinuxResources{}}}
	add := oci.WithDevices(path, target, "rwm")
	err := add(context.Background(), nil, &containers.Container{}, found) //nolint:forbidigo // it only reads files
	return found.Linux.Devices, err
}

// Number implements ocispec.Devices.
func (hostDevices) Number(path string) (major, minor int64, ok bool) {
	var st unix.Stat_t
	if unix.Stat(path, &st) != nil {
		return 0, 0, false
	}
	return int64(unix.Major(st.Rdev)), int64(unix.Minor(st.Rdev)), true
}
