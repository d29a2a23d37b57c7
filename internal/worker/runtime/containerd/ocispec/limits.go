package ocispec

import (
	"cmp"

	"github.com/moby/moby/api/types/blkiodev"
	"github.com/moby/moby/api/types/container"
	specs "github.com/opencontainers/runtime-spec/specs-go"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/task/startable"
)

// CompleteLimits rejects invalid limits, fills in derived ones, and drops those that this host cannot enforce,
// with a warning for each.
func CompleteLimits(host *container.HostConfig, m *Machine) (warnings []string, err error) {
	r := &host.Resources
	if err := cmp.Or(startable.CheckMemory(r.Memory, r.MemoryReservation), startable.CheckCPUs(r.NanoCPUs),
		startable.CheckOOMScore(int64(host.OomScoreAdj))); err != nil {
		return nil, err
	}
	switch {
	case r.Memory == 0 && r.MemorySwap > 0:
		return nil, model.Errorf(model.Invalid, "You should always set the Memory limit when using Memoryswap limit, see usage")
	case r.MemorySwap > 0 && r.MemorySwap < r.Memory:
		return nil, model.Errorf(model.Invalid, "Minimum memoryswap limit should be larger than memory limit, see usage")
	case r.NanoCPUs != 0 && (r.CPUPeriod != 0 || r.CPUQuota != 0):
		return nil, model.Errorf(model.Invalid, "Conflicting options: Nano CPUs and CPU Period or Quota cannot both be set.")
	case r.NanoCPUs < 0 || r.NanoCPUs > int64(m.CPUs)*1e9:
		return nil, model.Errorf(model.Invalid, "range of CPUs is from 0.01 to %d.00, as there are only %d CPUs available", m.CPUs, m.CPUs)
	}
	warnings = append(warnings, dropUnsupported(r, m)...)
	if r.Memory > 0 && r.MemorySwap == 0 {
		r.MemorySwap = 2 * r.Memory
	}
	if r.MemorySwap != 0 && !m.SwapLimit {
		warnings = append(warnings, "Your kernel does not support swap limit capabilities or the cgroup is not mounted. "+
			"Memory limited without swap.")
		r.MemorySwap = -1
	}
	return warnings, nil
}

// dropUnsupported takes away the limits that the machine's cgroups have no file for, where the OCI
// runtimes would refuse to start, and returns a warning for each.
func dropUnsupported(r *container.Resources, m *Machine) (warnings []string) {
	if !m.BlkioWeight && r.BlkioWeight > 0 {
		warnings = append(warnings, "Your kernel does not support Block I/O weight or the cgroup is not mounted. Weight discarded.")
		r.BlkioWeight = 0
	}
	if !m.BlkioWeight && len(r.BlkioWeightDevice) > 0 {
		warnings = append(warnings, "Your kernel does not support Block I/O weight_device or the cgroup is not mounted. Weight-device discarded.")
		r.BlkioWeightDevice = nil
	}
	if m.CgroupV1 {
		return warnings
	}
	if r.MemorySwappiness != nil && *r.MemorySwappiness != -1 {
		warnings = append(warnings, "Your kernel does not support memory swappiness capabilities or the cgroup is not mounted. "+
			"Memory swappiness discarded.")
	}
	if r.OomKillDisable != nil && *r.OomKillDisable {
		warnings = append(warnings, "Your kernel does not support OomKillDisable. OomKillDisable discarded.")
	}
	if r.CPURealtimePeriod != 0 || r.CPURealtimeRuntime != 0 {
		warnings = append(warnings, "Your kernel does not support CPU realtime scheduling with cgroup v2. CPU realtime limits discarded.")
	}
	r.MemorySwappiness, r.OomKillDisable, r.CPURealtimePeriod, r.CPURealtimeRuntime = nil, nil, 0, 0
	return warnings
}

const cfsPeriod = 100_000 // µs

// Resources translates a container's limits. Absent limits stay unset: crun 1.8 writes -1 (unlimited) as a huge
// number, which the kernel rejects.
func Resources(r container.Resources, m *Machine) *specs.LinuxResources {
	out := &specs.LinuxResources{CPU: &specs.LinuxCPU{Cpus: r.CpusetCpus, Mems: r.CpusetMems}, Memory: &specs.LinuxMemory{}}
	if r.CPUShares > 0 {
		out.CPU.Shares = new(uint64(r.CPUShares))
	}
	if r.NanoCPUs > 0 {
		out.CPU.Period = new(uint64(cfsPeriod))
		out.CPU.Quota = new(r.NanoCPUs * cfsPeriod / 1e9)
	}
	if r.CPUPeriod > 0 {
		out.CPU.Period = new(uint64(r.CPUPeriod))
	}
	if r.CPUQuota > 0 {
		out.CPU.Quota = new(r.CPUQuota)
	}
	if r.CPURealtimePeriod > 0 {
		out.CPU.RealtimePeriod = new(uint64(r.CPURealtimePeriod))
	}
	if r.CPURealtimeRuntime != 0 {
		out.CPU.RealtimeRuntime = new(r.CPURealtimeRuntime)
	}
	if r.Memory > 0 {
		out.Memory.Limit = new(r.Memory)
	}
	if r.MemoryReservation > 0 {
		out.Memory.Reservation = new(r.MemoryReservation)
	}
	if r.MemorySwap != 0 && m.SwapLimit {
		out.Memory.Swap = new(r.MemorySwap)
	}
	if r.MemorySwappiness != nil && *r.MemorySwappiness >= 0 {
		out.Memory.Swappiness = new(uint64(*r.MemorySwappiness))
	}
	out.Memory.DisableOOMKiller = r.OomKillDisable
	if r.PidsLimit != nil && *r.PidsLimit > 0 {
		out.Pids = &specs.LinuxPids{Limit: new(*r.PidsLimit)}
	}
	out.BlockIO = blockIO(r, m.Devices)
	return out
}

func blockIO(r container.Resources, devices Devices) *specs.LinuxBlockIO {
	b := &specs.LinuxBlockIO{
		ThrottleReadBpsDevice:   throttle(r.BlkioDeviceReadBps, devices),
		ThrottleWriteBpsDevice:  throttle(r.BlkioDeviceWriteBps, devices),
		ThrottleReadIOPSDevice:  throttle(r.BlkioDeviceReadIOps, devices),
		ThrottleWriteIOPSDevice: throttle(r.BlkioDeviceWriteIOps, devices),
	}
	if r.BlkioWeight > 0 {
		b.Weight = new(r.BlkioWeight)
	}
	for _, w := range r.BlkioWeightDevice {
		var d specs.LinuxWeightDevice
		if major, minor, ok := devices.Number(w.Path); ok {
			d.Major, d.Minor, d.Weight = major, minor, new(w.Weight)
			b.WeightDevice = append(b.WeightDevice, d)
		}
	}
	if b.Weight == nil && len(b.WeightDevice)+len(b.ThrottleReadBpsDevice)+len(b.ThrottleWriteBpsDevice)+
		len(b.ThrottleReadIOPSDevice)+len(b.ThrottleWriteIOPSDevice) == 0 {
		return nil
	}
	return b
}

func throttle(list []*blkiodev.ThrottleDevice, devices Devices) []specs.LinuxThrottleDevice {
	var out []specs.LinuxThrottleDevice
	for _, t := range list {
		var d specs.LinuxThrottleDevice
		if major, minor, ok := devices.Number(t.Path); ok {
			d.Major, d.Minor, d.Rate = major, minor, t.Rate
			out = append(out, d)
		}
	}
	return out
}
