package local

import (
	"cmp"
	"context"
	"maps"
	"net/netip"
	"os"
	goruntime "runtime"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/api/types/system"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/platform/plugin"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// listTimeout is how long Info waits for the number of images.
const listTimeout = 5 * time.Second

// Info fills in what `docker info` says about containers, images and the machine.
func (a *API) Info(ctx context.Context, info *system.Info) error {
	facts, err := a.engine.Info(ctx)
	if err != nil {
		return err
	}
	all, err := a.engine.List(ctx)
	if err != nil {
		return err
	}
	for _, c := range all {
		info.Containers++
		switch c.State.Status {
		case container.StateRunning, container.StateRestarting:
			info.ContainersRunning++
		case container.StatePaused:
			info.ContainersPaused++
		case container.StateCreated, container.StateExited, container.StateDead, container.StateRemoving:
			info.ContainersStopped++
		}
	}
	// Listing fails or hangs without containerd; the rest of the info explains why.
	listing, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	if images, err := a.engine.ListImages(listing); err == nil {
		info.Images = len(images)
	}
	info.Driver = facts.StorageDriver
	info.Plugins = system.PluginsInfo{
		Volume: []string{"local"}, Network: []string{"bridge", "host", "ipvlan", "macvlan", "null", "overlay"}, Log: docker.LogDrivers(),
	}
	for _, p := range facts.Plugins {
		if p.Implements(plugin.VolumeDriver) {
			info.Plugins.Volume = append(info.Plugins.Volume, p.Name)
		}
		if p.Implements(plugin.LogDriver) {
			info.Plugins.Log = append(info.Plugins.Log, p.Name)
		}
	}
	info.MemoryLimit, info.SwapLimit, info.CPUCfsPeriod, info.CPUCfsQuota = true, true, true, true
	info.CPUShares, info.CPUSet, info.PidsLimit, info.IPv4Forwarding = true, true, true, true
	info.NGoroutines = goruntime.NumGoroutine()
	if fds, err := os.ReadDir("/proc/self/fd"); err == nil {
		info.NFd = len(fds)
	}
	info.SystemTime = time.Now().Format(time.RFC3339Nano)
	info.LoggingDriver = cmp.Or(facts.LogDriver, docker.DefaultLogDriver)
	info.CgroupDriver, info.CgroupVersion = facts.CgroupDriver, facts.CgroupVersion
	info.KernelVersion, info.OperatingSystem, info.OSType = facts.KernelVersion, facts.OperatingSystem, "linux"
	info.Architecture, info.NCPU, info.MemTotal = facts.Architecture, facts.NCPU, facts.MemTotal
	info.IndexServerAddress = "https://index.docker.io/v1/"
	info.Runtimes = map[string]system.RuntimeWithStatus{}
	for _, name := range []string{cmp.Or(facts.RuntimeName, docker.DefaultRuntime), docker.DefaultRuntime} {
		info.Runtimes[name] = system.RuntimeWithStatus{Runtime: system.Runtime{Path: name}}
	}
	info.DefaultRuntime = facts.RuntimeName
	info.LiveRestoreEnabled = true
	info.InitBinary = "skep-init"
	info.ContainerdCommit.ID, info.RuncCommit.ID = facts.ContainerdVersion, facts.RuntimeVersion
	for _, name := range facts.Protections {
		if name == nodespec.ProtectionSeccomp {
			name += ",profile=" + cmp.Or(facts.SeccompProfile, "builtin")
		}
		info.SecurityOptions = append(info.SecurityOptions, "name="+name)
	}
	if facts.SeccompProfile == "unconfined" { // no protection, but Docker lists it
		info.SecurityOptions = append(info.SecurityOptions, "name=seccomp,profile=unconfined")
	}
	for _, device := range facts.CDIDevices {
		info.DiscoveredDevices = append(info.DiscoveredDevices, system.DeviceInfo{Source: "cdi", ID: device})
	}
	info.Warnings = append(info.Warnings, facts.Warnings...)
	return nil
}

// Components are the parts for `docker version` besides the Engine.
func (a *API) Components(ctx context.Context) []system.ComponentVersion {
	facts, err := a.engine.Info(ctx)
	if err != nil {
		return nil
	}
	return []system.ComponentVersion{
		{
			Name: "containerd", Version: strings.TrimPrefix(facts.ContainerdVersion, "v"),
			Details: map[string]string{"GitCommit": facts.ContainerdVersion},
		},
		{Name: facts.RuntimeName, Version: facts.RuntimeVersion, Details: map[string]string{"GitCommit": facts.RuntimeVersion}},
	}
}

// Login asks a registry whether it accepts credentials.
func (a *API) Login(ctx context.Context, auth registry.AuthConfig) (string, error) {
	return a.engine.Login(ctx, auth)
}

// Distribution asks a registry for an image's descriptor and platforms.
func (a *API) Distribution(ctx context.Context, ref string, auth *registry.AuthConfig) (*registry.DistributionInspect, error) {
	return a.engine.Distribution(ctx, ref, auth)
}

// Signatures fetches an image's signatures from its registry. The reference must have a digest.
func (a *API) Signatures(ctx context.Context, ref string, auth *registry.AuthConfig) ([]*skepv1.ImageSignature, error) {
	return a.engine.Signatures(ctx, ref, auth)
}

// LocalImage describes a local image as a registry would, and reports whether it was pulled from one.
func (a *API) LocalImage(ctx context.Context, ref string) (found *registry.DistributionInspect, pulled bool, err error) {
	return a.engine.LocalImage(ctx, ref)
}

// PinImage keeps a local image addressable by digest even if its tag moves to another image.
func (a *API) PinImage(ctx context.Context, ref string) error { return a.engine.PinImage(ctx, ref) }

// Networks lists this node's own networks with the containers on them, then the networks
// of the swarm that containers of this node are attached to.
func (a *API) Networks(ctx context.Context) ([]network.Inspect, error) {
	all, err := a.engine.List(ctx)
	if err != nil {
		return nil, err
	}
	var out []network.Inspect
	for _, name := range netspec.PredefinedNetworks() {
		driver := name
		if name == "none" {
			driver = "null"
		}
		n := emptyNetwork(name, localID(a.cfg.DaemonID, name), driver, "local")
		n.EnableIPv4 = name == "bridge"
		out = append(out, n)
	}
	if a.cfg.Bridges != nil {
		i := slices.IndexFunc(out, func(n network.Inspect) bool { return n.Name == "bridge" })
		id := out[i].ID
		out[i].Network = a.cfg.Bridges.OwnBridge()
		out[i].ID = id
		for _, n := range slices.Concat(a.cfg.Bridges.ListBridges(), a.cfg.Bridges.SwarmNetworks()) {
			out = append(out, network.Inspect{Network: n, Containers: map[string]network.EndpointResource{}})
		}
	}
	for _, c := range all {
		if c.NetworkSettings == nil || !c.State.Running {
			continue
		}
		for _, name := range slices.Sorted(maps.Keys(c.NetworkSettings.Networks)) {
			endpoint := c.NetworkSettings.Networks[name]
			if endpoint == nil {
				continue
			}
			i := slices.IndexFunc(out, func(n network.Inspect) bool {
				// A network of the swarm may be called like one of this node.
				return n.Name == name && (n.Scope == "swarm") == (len(endpoint.NetworkID) == model.IDLength)
			})
			if i < 0 && len(endpoint.NetworkID) == model.IDLength {
				n := emptyNetwork(name, endpoint.NetworkID, "overlay", "swarm")
				n.EnableIPv4 = true
				i, out = len(out), append(out, n)
			}
			if i >= 0 {
				addEndpoint(&out[i], c.ID, strings.TrimPrefix(c.Name, "/"), endpoint)
			}
		}
	}
	return out, nil
}

func emptyNetwork(name, id, driver, scope string) network.Inspect {
	n := network.Inspect{Containers: map[string]network.EndpointResource{}}
	n.Name, n.ID, n.Driver, n.Scope = name, id, driver, scope
	n.IPAM = network.IPAM{Driver: "default", Config: []network.IPAMConfig{}}
	n.Options, n.Labels = map[string]string{}, map[string]string{}
	return n
}

func addEndpoint(n *network.Inspect, containerID, name string, endpoint *network.EndpointSettings) {
	e := network.EndpointResource{Name: name, EndpointID: endpoint.EndpointID, MacAddress: endpoint.MacAddress}
	if endpoint.IPAddress.IsValid() {
		e.IPv4Address = netip.PrefixFrom(endpoint.IPAddress, endpoint.IPPrefixLen)
	}
	if endpoint.IPAddress.IsValid() && len(n.IPAM.Config) == 0 {
		n.IPAM.Config = []network.IPAMConfig{{Subnet: e.IPv4Address.Masked(), Gateway: endpoint.Gateway}}
	}
	if endpoint.GlobalIPv6Address.IsValid() {
		e.IPv6Address = netip.PrefixFrom(endpoint.GlobalIPv6Address, endpoint.GlobalIPv6PrefixLen)
		n.EnableIPv6 = true
	}
	n.Containers[containerID] = e
}
