package docker

import (
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/storage"
)

// MaskedPaths returns the kernel files that are hidden from a container by default, because they expose
// information about the host.
func MaskedPaths() []string {
	return []string{
		"/proc/acpi", "/proc/asound", "/proc/interrupts", "/proc/kcore", "/proc/keys", "/proc/latency_stats",
		"/proc/sched_debug", "/proc/scsi", "/proc/timer_list", "/proc/timer_stats", "/sys/devices/virtual/powercap", "/sys/firmware",
	}
}

// ReadonlyPaths returns the kernel files that are read-only by default, because writes affect the host.
func ReadonlyPaths() []string {
	return []string{"/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"}
}

// DefaultRuntime is the name that containers report for their node's OCI runtime, whichever it is, so that
// they can be recreated on another node.
const DefaultRuntime = "runc"

// Defaults holds the host's values for settings that a container leaves unset.
type Defaults struct {
	StorageDriver string
	CgroupV1      bool
}

// Show fills in the effective defaults in a container's inspect response. Clients read these fields and
// recreate the container from them. It modifies r and the values that its fields point to.
func (d Defaults) Show(r *container.InspectResponse) {
	r.GraphDriver = &storage.DriverData{Name: d.StorageDriver, Data: map[string]string{}}
	r.Storage = &storage.Storage{RootFS: &storage.RootFSStorage{Snapshot: &storage.RootFSStorageSnapshot{Name: d.StorageDriver}}}
	if r.Mounts == nil {
		r.Mounts = []container.MountPoint{}
	}
	if h := r.HostConfig; h != nil {
		d.showHost(h)
	}
	if c := r.Config; c != nil {
		c.Labels, c.Env = orMap(c.Labels), orList(c.Env)
	}
}

func (d Defaults) showHost(h *container.HostConfig) {
	if OnBridge(h.NetworkMode) {
		h.NetworkMode = "bridge"
	}
	if h.IpcMode.IsEmpty() {
		h.IpcMode = container.IPCModePrivate
	}
	if h.CgroupnsMode.IsEmpty() {
		h.CgroupnsMode = container.CgroupnsModePrivate
		if d.CgroupV1 {
			h.CgroupnsMode = container.CgroupnsModeHost
		}
	}
	if h.Runtime == "" {
		h.Runtime = DefaultRuntime
	}
	if h.RestartPolicy.Name == "" {
		h.RestartPolicy.Name = container.RestartPolicyDisabled
	}
	if h.LogConfig.Type == "" {
		h.LogConfig.Type = DefaultLogDriver
	}
	h.LogConfig.Config = orMap(h.LogConfig.Config)
	if h.PortBindings == nil {
		h.PortBindings = network.PortMap{}
	}
	h.DNS, h.DNSOptions, h.DNSSearch = orList(h.DNS), orList(h.DNSOptions), orList(h.DNSSearch)
	if h.Privileged {
		return // no paths are masked or read-only
	}
	if h.MaskedPaths == nil {
		h.MaskedPaths = MaskedPaths()
	}
	if h.ReadonlyPaths == nil {
		h.ReadonlyPaths = ReadonlyPaths()
	}
}

func orMap[V any](m map[string]V) map[string]V {
	if m == nil {
		return map[string]V{}
	}
	return m
}

func orList[V any](l []V) []V {
	if l == nil {
		return []V{}
	}
	return l
}
