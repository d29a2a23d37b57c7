package docker

import (
	"github.com/moby/moby/api/types/blkiodev"
	"github.com/moby/moby/api/types/container"
)

// UpdateResources applies `docker update` to host. Zero fields of u keep the current value.
// A PID limit that is not positive removes the limit, which is then shown as 0.
func UpdateResources(host *container.HostConfig, u container.UpdateConfig) {
	r := &host.Resources
	set(&r.CPUShares, u.CPUShares)
	set(&r.Memory, u.Memory)
	set(&r.MemorySwap, u.MemorySwap)
	set(&r.MemoryReservation, u.MemoryReservation)
	set(&r.NanoCPUs, u.NanoCPUs)
	set(&r.CPUPeriod, u.CPUPeriod)
	set(&r.CPUQuota, u.CPUQuota)
	set(&r.CPURealtimePeriod, u.CPURealtimePeriod)
	set(&r.CPURealtimeRuntime, u.CPURealtimeRuntime)
	set(&r.CpusetCpus, u.CpusetCpus)
	set(&r.CpusetMems, u.CpusetMems)
	set(&r.BlkioWeight, u.BlkioWeight)
	if u.BlkioWeightDevice != nil {
		r.BlkioWeightDevice = u.BlkioWeightDevice
	}
	for _, list := range []struct {
		to    *[]*blkiodev.ThrottleDevice
		value []*blkiodev.ThrottleDevice
	}{
		{&r.BlkioDeviceReadBps, u.BlkioDeviceReadBps},
		{&r.BlkioDeviceWriteBps, u.BlkioDeviceWriteBps},
		{&r.BlkioDeviceReadIOps, u.BlkioDeviceReadIOps},
		{&r.BlkioDeviceWriteIOps, u.BlkioDeviceWriteIOps},
	} {
		if list.value != nil {
			*list.to = list.value
		}
	}
	if u.PidsLimit != nil {
		r.PidsLimit = new(max(0, *u.PidsLimit))
	}
	set(&host.RestartPolicy, u.RestartPolicy)
}

func set[T comparable](to *T, value T) {
	var zero T
	if value != zero {
		*to = value
	}
}
