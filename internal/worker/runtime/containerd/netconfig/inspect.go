package netconfig

import (
	"strconv"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/worker/runtime"
)

// Settings returns the network settings as `docker inspect` shows them.
func (c *Container) Settings() *container.NetworkSettings {
	n := &container.NetworkSettings{
		SandboxKey: c.Sandbox.NetNS, Ports: network.PortMap{}, Networks: map[string]*network.EndpointSettings{},
	}
	if c.Running {
		n.SandboxID = c.ID
		for port := range c.Config.ExposedPorts {
			n.Ports[port] = nil
		}
		for _, b := range c.Sandbox.Ports {
			if p, ok := network.PortFrom(b.ContainerPort, network.IPProtocol(b.Protocol)); ok {
				n.Ports[p] = append(n.Ports[p], network.PortBinding{HostIP: b.HostIP, HostPort: strconv.Itoa(int(b.HostPort))})
			}
		}
	}
	if c.Host.NetworkMode.IsContainer() {
		return n
	}
	for i, o := range c.Networks() {
		ep := c.Sandbox.Overlays[o.Name].Copy()
		if ep == nil || !c.Running {
			ep = &network.EndpointSettings{NetworkID: o.NetworkID, Aliases: o.Aliases, MacAddress: o.MAC}
		}
		ep.Links = o.Links
		ep.DriverOpts = o.DriverOpts
		if !c.Overlays[i].Address.IsValid() { // otherwise the swarm allocated it
			ep.IPAMConfig = requestedAddresses(c.Overlays[i])
		}
		n.Networks[o.Name] = ep
	}
	name := c.BuiltinNetwork()
	if name == "" {
		return n
	}
	ep := c.Sandbox.Endpoint.Copy()
	if ep == nil || !c.Running {
		ep = &network.EndpointSettings{MacAddress: c.BridgeOptions.MAC}
	}
	ep.DriverOpts = c.BridgeOptions.DriverOpts
	n.Networks[name] = ep
	return n
}

// requestedAddresses returns the addresses that the user requested, or nil if there are none.
func requestedAddresses(o runtime.OverlayRequest) *network.EndpointIPAMConfig {
	if len(o.Wanted) == 0 {
		return nil
	}
	c := new(network.EndpointIPAMConfig)
	for _, a := range o.Wanted {
		if a.Is4() {
			c.IPv4Address = a
		} else {
			c.IPv6Address = a
		}
	}
	return c
}
