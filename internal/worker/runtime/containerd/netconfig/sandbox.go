package netconfig

import (
	"net/netip"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// SandboxRequest returns the request that connects the container to its networks and publishes its ports.
func (c *Container) SandboxRequest(d Defaults) (runtime.SandboxRequest, error) {
	req := runtime.SandboxRequest{
		ContainerID: c.ID, Name: c.Name, Hostname: c.Config.Hostname, Mode: string(c.Host.NetworkMode), Overlays: c.Networks(),
		Local:        c.OnDefaultBridge(),
		LocalOptions: c.BridgeOptions, Service: c.Config.Labels[model.ServiceIDLabel], UserNS: c.UserNS,
	}
	req.Limited = req.Service != "" && c.Config.Labels[netspec.EgressLabel] != ""
	switch {
	case len(c.Overlays) > 0:
		req.Mode, req.DNS, req.OwnDNS = "bridge", c.resolver(d).servers, len(c.Host.DNS) > 0
	case c.OnBridge:
		req.Mode = "bridge"
	case c.OffBridge: // disconnected from its last network
		req.Mode = "none"
		return req, nil
	}
	everywhere := netip.IPv4Unspecified()
	if at := d.PublishAt; at.IsValid() && c.OnDefaultBridge() { // does not apply to other networks, as in Docker
		everywhere = at
	}
	for port, bindings := range c.Host.PortBindings {
		if len(bindings) == 0 { // any port will do
			bindings = []network.PortBinding{{}}
		}
		for _, b := range bindings {
			first, last, err := hostPorts(b.HostPort)
			if err != nil {
				return req, err
			}
			ip := b.HostIP.Unmap()
			if !ip.IsValid() {
				ip = everywhere
			}
			req.Ports = append(req.Ports, runtime.PortBinding{
				Protocol: string(port.Proto()), ContainerPort: port.Num(), HostIP: ip, HostPort: first, LastPort: last, DefaultIP: !b.HostIP.IsValid(),
			})
		}
	}
	if c.Host.PublishAllPorts {
		for port := range c.Config.ExposedPorts {
			if len(c.Host.PortBindings[port]) == 0 {
				req.Ports = append(req.Ports, runtime.PortBinding{Protocol: string(port.Proto()), ContainerPort: port.Num(), HostIP: everywhere})
			}
		}
	}
	return req, nil
}

// hostPorts reads a host port, or a range of them such as 8000-8010. last is zero without a range.
func hostPorts(text string) (first, last uint16, err error) {
	if text == "" {
		return 0, 0, nil
	}
	from, to, ranged := strings.Cut(text, "-")
	a, err := strconv.ParseUint(from, 10, 16)
	b := a
	if ranged && err == nil {
		b, err = strconv.ParseUint(to, 10, 16)
	}
	if err != nil || b < a || ranged && a == 0 {
		return 0, 0, model.Errorf(model.Invalid, "invalid port specification: %q", text)
	}
	if a == b {
		return uint16(a), 0, nil
	}
	return uint16(a), uint16(b), nil
}
