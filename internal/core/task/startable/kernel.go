package startable

import (
	"slices"
	"strings"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// This file has the rules of Linux and of the OCI runtimes.

// hostNetSysctls are well-known keys below net. that a network namespace lacks, or can only read.
const hostNetSysctls = `net.core.rmem_max net.core.wmem_max net.core.rmem_default net.core.wmem_default net.core.netdev_max_backlog
	net.core.default_qdisc net.ipv4.tcp_mem net.ipv4.udp_mem net.ipv4.tcp_max_orphans net.core.netdev_budget
	net.nf_conntrack_max net.netfilter.nf_conntrack_max net.netfilter.nf_conntrack_buckets`

// CheckSysctl refuses a kernel parameter that would change the host. The flags say which namespaces the container shares
// with it.
func CheckSysctl(key string, hostNetwork, hostIPC bool) error {
	name := strings.ReplaceAll(key, "/", ".")
	below := func(prefix string) bool { return strings.HasPrefix(name, prefix) }
	ofNetwork := below("net.") && !slices.Contains(strings.Fields(hostNetSysctls), name)
	ofIPC := below("kernel.shm") || below("kernel.msg") || below("kernel.sem") || below("fs.mqueue.")
	const advice = "remove it, and set it on the host, in /etc/sysctl.d"
	switch {
	case ofNetwork && hostNetwork:
		return model.Invalidf("sysctl %q not allowed in host network namespace: %s", key, advice)
	case ofIPC && hostIPC:
		return model.Invalidf("sysctl %q is not allowed in the hosts ipc namespace: %s", key, advice)
	case ofNetwork, ofIPC, below("user."), name == "kernel.domainname":
		return nil
	default:
		return model.Invalidf("sysctl %q is not one that a container can have: %s", key, advice)
	}
}

const (
	ulimits = "as core cpu data fsize locks memlock msgqueue nice nofile nproc rss rtprio rttime sigpending stack"
	// maxOpenFiles is the highest value of fs.nr_open.
	maxOpenFiles = 1<<31 - 64
)

// CheckUlimit refuses a resource limit that no process can have. -1 means unlimited.
func CheckUlimit(name string, soft, hard int64) error {
	switch {
	case !slices.Contains(strings.Fields(ulimits), strings.ToLower(name)):
		return model.Invalidf("there is no ulimit %q: use one of %s", name, strings.ReplaceAll(ulimits, " ", ", "))
	case uint64(soft) > uint64(hard):
		return model.Invalidf("ulimit %s: the soft limit %d exceeds the hard limit %d: raise the hard limit", name, soft, hard)
	case strings.EqualFold(name, "nofile") && uint64(hard) > maxOpenFiles:
		return model.Invalidf("ulimit nofile cannot be %d, because Linux always limits open files: use a number such as 1048576", hard)
	default:
		return nil
	}
}

// CheckCapability refuses an unknown capability. The name may have any case, and the prefix CAP_.
func CheckCapability(name string) error {
	short := strings.TrimPrefix(strings.ToUpper(name), "CAP_")
	if !strings.EqualFold(name, "ALL") && !slices.Contains(containeropt.Capabilities(), short) {
		return model.Invalidf("invalid capability: %q: use ALL, or a name such as NET_ADMIN", "CAP_"+short)
	}
	return nil
}

// CheckMemory refuses a memory limit, in bytes, that is too low for any container or for its reservation. Zero means none.
func CheckMemory(limit, reservation int64) error {
	const least = 6 << 20
	switch {
	case limit != 0 && limit < least:
		return model.Invalidf("Minimum memory limit allowed is 6MB")
	case limit > 0 && reservation > limit:
		return model.Invalidf("Minimum memory limit can not be less than memory reservation limit, see usage")
	default:
		return nil
	}
}

// CheckCPUs refuses a CPU limit, in billionths, that is below the kernel's smallest quota. Zero means none.
func CheckCPUs(nano int64) error {
	const least = 1e7
	if nano > 0 && nano < least {
		return model.Invalidf("the CPU limit %g is too low: set at least 0.01", float64(nano)/1e9)
	}
	return nil
}

// CheckOOMScore refuses an adjustment of the OOM score that is out of range.
func CheckOOMScore(score int64) error {
	if score < -1000 || score > 1000 {
		return model.Invalidf("Invalid value %d, range for oom score adj is [-1000, 1000]", score)
	}
	return nil
}
