package checks

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/model/nodespec"
)

// The oldest kernel that Skep supports.
const oldestMajor, oldestMinor = 5, 10

// Kernel returns the checks for the kernel features that Skep uses.
func Kernel(s System) []Check {
	return []Check{
		{
			Name: "kernel", Probe: func(context.Context) error { return s.probeRelease() }, Seen: s.describeKernel,
			Lost: "Skep is not tested with this kernel", Remedy: fmt.Sprintf("use Linux %d.%d or newer", oldestMajor, oldestMinor), Minor: true,
		},
		{
			Name: nodespec.LacksOverlay, Probe: s.probeOverlayFS, For: "file systems of containers",
			Lost: "no container can start", Remedy: s.module("overlay"),
		},
		{
			Name: nodespec.LacksNFTables, Probe: s.within("nf_tables", probeNFTables), For: "networks of containers, published ports",
			Lost: "networks of containers and published ports do not work", Remedy: s.module("nf_tables"),
		},
		{
			Name: nodespec.LacksVXLAN, Probe: s.within("vxlan", probeVXLAN), For: "overlay networks",
			Lost: "overlay networks do not work", Remedy: s.module("vxlan"),
		},
		s.controllerCheck(nodespec.LacksMemory, "CONFIG_MEMCG", "memory limits of containers", "memory of containers cannot be limited"),
		s.controllerCheck(nodespec.LacksCPU, "CONFIG_CGROUP_SCHED", "CPU limits of containers", "CPU time of containers cannot be limited"),
		s.controllerCheck(nodespec.LacksPids, "CONFIG_CGROUP_PIDS", "limits of a container's processes",
			"the number of a container's processes cannot be limited"),
		{
			Name: "pidfd", Probe: probePidfd, For: "supervision of Skep's own processes",
			Lost: "Skep's processes cannot be supervised", Remedy: "use Linux 5.6 or newer",
		},
		{
			Name: "openat2", Probe: probeOpenat2, For: "`docker cp`",
			Lost: "`docker cp` does not work with running containers", Remedy: "use Linux 5.6 or newer",
		},
		{
			Name: "seccomp", Probe: func(context.Context) error { return Seccomp() }, For: "system call filtering for containers",
			Lost: "system calls of containers are not filtered", Remedy: "use a kernel with CONFIG_SECCOMP_FILTER",
		},
		{
			Name: "recursive-read-only", Probe: func(context.Context) error { return RecursiveReadOnly() }, Minor: true,
			For:  "recursive read-only mounts",
			Lost: "file systems below a read-only mount of a container stay writable", Remedy: "use Linux 5.12 or newer",
		},
		{
			Name: "encryption", Probe: s.within("wireguard", probeEncryption), Minor: true, For: "encryption of networks in the kernel",
			Lost: "encrypted networks are slow on this machine, because encryption runs in user space", Remedy: s.module("wireguard"),
		},
	}
}

// probeRelease checks the minimum kernel version.
func (s System) probeRelease() error {
	var major, minor int
	if n, _ := fmt.Sscanf(s.Kernel, "%d.%d", &major, &minor); n < 2 {
		return nil // unparsable release; the other checks cover its features
	}
	if major < oldestMajor || major == oldestMajor && minor < oldestMinor {
		return errors.New("it is Linux " + s.Kernel)
	}
	return nil
}

func (s System) describeKernel() string {
	return fmt.Sprintf("Linux %s on %s, with pages of %d KiB", s.Kernel, runtime.GOARCH, os.Getpagesize()>>10)
}

// RecursiveReadOnly returns nil if the kernel supports recursive read-only mounts.
func RecursiveReadOnly() error {
	// The path is invalid, so a kernel that implements the call returns an error other than ENOSYS.
	if err := unix.MountSetattr(-1, "", 0, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY}); errors.Is(err, unix.ENOSYS) {
		return fmt.Errorf("the kernel has no mount_setattr: %w", err)
	}
	return nil
}

// Seccomp returns nil if the kernel can filter the system calls of a process.
func Seccomp() error {
	// With a nil filter, a kernel that supports filters fails with EFAULT rather than EINVAL.
	if err := unix.Prctl(unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER, 0, 0, 0); errors.Is(err, unix.EINVAL) {
		return fmt.Errorf("the kernel has no seccomp filters: %w", err)
	}
	return nil
}

func probePidfd(context.Context) error {
	fd, err := unix.PidfdOpen(os.Getpid(), 0)
	if err != nil {
		return fmt.Errorf("the kernel has no pidfd_open: %w", err)
	}
	return unix.Close(fd)
}

func probeOpenat2(context.Context) error {
	fd, err := unix.Openat2(unix.AT_FDCWD, "/", &unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC})
	if err != nil {
		return fmt.Errorf("the kernel has no openat2: %w", err)
	}
	return unix.Close(fd)
}

// probeOverlayFS attempts an invalid mount, which loads the module.
func (s System) probeOverlayFS(context.Context) error {
	err := unix.Mount("overlay", "/", "overlay", 0, "lowerdir=/proc/self/absent")
	if errors.Is(err, unix.ENODEV) {
		return fmt.Errorf("the kernel has no overlay file system: %w", err)
	}
	return s.unseen(err, "overlay")
}

// unseen falls back to the kernel's module lists if err shows that this process lacks the privilege to probe.
func (s System) unseen(err error, module string) error {
	switch {
	case !errors.Is(err, unix.EPERM) || os.Geteuid() == 0 || s.hasModule(module):
		return nil
	case s.has("lib/modules/" + s.Kernel + "/modules.dep"):
		return errors.New("the kernel has no module " + module)
	default:
		return ErrUnseen
	}
}

// controllerCheck returns the check for a cgroup controller, which the kernel option config enables.
func (s System) controllerCheck(name, config, does, lost string) Check {
	return Check{
		Name: name, For: does, Lost: lost, Remedy: s.controller(name, config),
		Probe: func(context.Context) error { return probeController(s.path("sys/fs/cgroup"), name) },
	}
}

func probeController(root, name string) error {
	unified, err := os.ReadFile(filepath.Join(root, "cgroup.controllers"))
	if err == nil && slices.Contains(strings.Fields(string(unified)), name) {
		return nil
	}
	if err != nil { // cgroup v1 has a directory for each
		if _, err := os.Stat(filepath.Join(root, name)); err == nil {
			return nil
		}
	}
	return fmt.Errorf("there is no cgroup controller %s below %s", name, root)
}

// within returns a probe that runs f in a new network namespace. An unprivileged process that cannot create one
// checks instead whether the kernel has the module that f needs.
func (s System) within(module string, f func() error) func(context.Context) error {
	return func(context.Context) error {
		done := make(chan error, 1)
		go func() {
			runtime.LockOSThread() // and never unlocked: the thread ends with its namespace
			err := unix.Unshare(unix.CLONE_NEWNET)
			switch {
			case err == nil:
				err = f()
			case os.Geteuid() != 0:
				err = s.unseen(err, module)
			}
			done <- err
		}()
		return <-done
	}
}

func probeVXLAN() error {
	v := &netlink.Vxlan{LinkAttrs: netlink.LinkAttrs{Name: "probe"}, VxlanId: 4096, Port: 4789, Learning: false}
	if err := netlink.LinkAdd(v); err != nil {
		return fmt.Errorf("the kernel cannot create a vxlan device: %w", err)
	}
	return nil
}

func probeEncryption() error {
	if err := netlink.LinkAdd(&netlink.Wireguard{LinkAttrs: netlink.LinkAttrs{Name: "probe"}}); err != nil {
		return fmt.Errorf("the kernel cannot create a wireguard device: %w", err)
	}
	return nil
}

// probeNFTables adds one rule for each expression that the container rules use, so that the error names the first
// unsupported one.
func probeNFTables() error {
	c, err := nftables.New()
	if err != nil {
		return fmt.Errorf("open netlink: %w", err)
	}
	table := c.AddTable(&nftables.Table{Family: nftables.TableFamilyIPv4, Name: "probe"})
	nat := c.AddChain(&nftables.Chain{
		Name: "nat", Table: table, Type: nftables.ChainTypeNAT, Hooknum: nftables.ChainHookPostrouting, Priority: nftables.ChainPriorityNATSource,
	})
	if err := c.Flush(); err != nil {
		return fmt.Errorf("the kernel cannot create an nf_tables NAT chain: %w", err)
	}
	for _, part := range []struct {
		name string
		expr expr.Any
	}{
		{"ct", &expr.Ct{Key: expr.CtKeySTATE, Register: 1}},
		{"numgen", &expr.Numgen{Type: unix.NFT_NG_RANDOM, Modulus: 2, Register: 1}},
		{"masq", &expr.Masq{}},
	} {
		c.AddRule(&nftables.Rule{Table: table, Chain: nat, Exprs: []expr.Any{part.expr}})
		if err := c.Flush(); err != nil {
			return fmt.Errorf("the kernel's nf_tables lacks %s: %w", part.name, err)
		}
	}
	return nil
}
