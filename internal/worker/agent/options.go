package agent

import (
	"maps"
	"net"
	"strconv"

	"github.com/moby/moby/api/types/blkiodev"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

// addOptions applies the container options in the labels of a task's service.
func addOptions(config *container.Config, host *container.HostConfig, task *api.Task) error {
	o, err := containeropt.ReadOptions(task.GetServiceAnnotations().GetLabels())
	if err != nil {
		return err
	}
	if p, missing := containeropt.Missing(o.Privileges(), containeropt.AllowedTo(task)); missing {
		return model.Errorf(model.Precondition,
			"label %s needs the privilege grant %q, which the manager that placed the task does not support: upgrade all managers",
			p.Label, p.Consent)
	}
	config.Domainname = o.Domainname
	host.Privileged = o.Privileged
	host.PidMode, host.IpcMode, host.UTSMode = container.PidMode(o.PID), container.IpcMode(o.IPC), container.UTSMode(o.UTS)
	host.CgroupnsMode, host.CgroupParent = container.CgroupnsMode(o.CgroupNS), o.CgroupParent
	host.UsernsMode = container.UsernsMode(o.UserNS)
	if containeropt.HardeningOf(task).UserNS {
		host.UsernsMode = containeropt.UserNSAuto
	}
	host.ShmSize, host.Annotations = o.ShmSize, o.Annotations
	host.GroupAdd = append(host.GroupAdd, o.Groups...)
	host.Umask = o.Umask
	if o.StorageSize > 0 {
		host.StorageOpt = map[string]string{"size": strconv.FormatInt(o.StorageSize, 10)}
	}
	if o.OOMScoreAdj != nil {
		host.OomScoreAdj = int(*o.OOMScoreAdj)
	}
	host.SecurityOpt = append(host.SecurityOpt, o.SecurityOpt...)
	addDevices(&host.Resources, o)
	addLimits(&host.Resources, o)
	return nil
}

// addMAC sets the MAC address that the service requests on the node's default bridge, which all tasks join except
// those on the host and none networks. On swarm networks, the MAC address is derived from the IP address.
func addMAC(networking *network.NetworkingConfig, mode string, task *api.Task) (*network.NetworkingConfig, error) {
	o, err := containeropt.ReadOptions(task.GetServiceAnnotations().GetLabels())
	if err != nil || o.MAC == "" || mode != "bridge" {
		return networking, err
	}
	mac, err := net.ParseMAC(o.MAC)
	if err != nil {
		return nil, model.Wrap(model.Invalid, err, "label "+containeropt.OptionLabel("mac-address"))
	}
	out := &network.NetworkingConfig{EndpointsConfig: map[string]*network.EndpointSettings{}}
	if networking != nil {
		maps.Copy(out.EndpointsConfig, networking.EndpointsConfig)
	}
	out.EndpointsConfig[mode] = &network.EndpointSettings{MacAddress: network.HardwareAddr(mac)}
	return out, nil
}

func addDevices(r *container.Resources, o *containeropt.Options) {
	for _, d := range o.Devices {
		r.Devices = append(r.Devices, container.DeviceMapping{PathOnHost: d.Host, PathInContainer: d.Container, CgroupPermissions: d.Permissions})
	}
	r.DeviceCgroupRules = o.DeviceRules
	if len(o.CDI) > 0 {
		r.DeviceRequests = append(r.DeviceRequests, container.DeviceRequest{Driver: "cdi", DeviceIDs: o.CDI})
	}
	if g := o.GPUs; g != nil {
		r.DeviceRequests = append(r.DeviceRequests, container.DeviceRequest{
			Driver: g.Vendor, Count: g.Count, DeviceIDs: g.IDs, Capabilities: [][]string{{"gpu"}},
		})
	}
}

func addLimits(r *container.Resources, o *containeropt.Options) {
	r.CpusetCpus, r.CpusetMems = o.CPUs, o.Mems
	r.CPUShares, r.CPUPeriod, r.CPUQuota = o.CPUShares, o.CPUPeriod, o.CPUQuota
	r.CPURealtimePeriod, r.CPURealtimeRuntime = o.RTPeriod, o.RTRuntime
	if o.OOMKillDisable {
		r.OomKillDisable = &o.OOMKillDisable
	}
	r.BlkioWeight = uint16(o.BlkioWeight)
	for _, d := range o.BlkioWeightDevice {
		r.BlkioWeightDevice = append(r.BlkioWeightDevice, &blkiodev.WeightDevice{Path: d.Path, Weight: uint16(d.Rate)})
	}
	r.BlkioDeviceReadBps, r.BlkioDeviceWriteBps = throttle(o.ReadBps), throttle(o.WriteBps)
	r.BlkioDeviceReadIOps, r.BlkioDeviceWriteIOps = throttle(o.ReadIOps), throttle(o.WriteIOps)
}

func throttle(rates []containeropt.DeviceRate) []*blkiodev.ThrottleDevice {
	var out []*blkiodev.ThrottleDevice
	for _, d := range rates {
		out = append(out, &blkiodev.ThrottleDevice{Path: d.Path, Rate: uint64(d.Rate)})
	}
	return out
}
