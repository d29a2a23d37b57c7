package netconfig

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// Request holds the networks that a new container is to join.
type Request struct {
	Attachments

	bridgeLinks []string // requested for the endpoint on the local network
}

// ParseRequest parses the requested networks. Task containers come with addresses allocated by the swarm.
func ParseRequest(mode container.NetworkMode, n *network.NetworkingConfig) (out Request, err error) {
	endpoints := map[string]*network.EndpointSettings{}
	if n != nil {
		maps.Copy(endpoints, n.EndpointsConfig)
	}
	// The mode selects a network only if no endpoint does: a container that left the network of its mode can be
	// recreated from its inspect output, and tools connect networks one by one with the settings that they read.
	if own := string(mode); len(endpoints) == 0 && !docker.BuiltinNetwork(own) && !mode.IsContainer() {
		endpoints[own] = nil
	}
	out.OffBridge = docker.OnBridge(mode) && len(endpoints) > 0
	for _, name := range slices.Sorted(maps.Keys(endpoints)) {
		ep := endpoints[name]
		if docker.BuiltinNetwork(name) {
			if err := checkBuiltinEndpoint(name, ep); err != nil {
				return Request{}, err
			}
			if docker.OnBridge(container.NetworkMode(name)) {
				out.OnBridge, out.OffBridge, out.BridgeOptions = !docker.OnBridge(mode), false, endpointOptions(ep)
				if ep != nil {
					out.bridgeLinks = ep.Links
				}
			}
			continue
		}
		o, err := parseEndpoint(name, ep)
		if err != nil {
			return Request{}, err
		}
		out.Overlays = append(out.Overlays, o)
	}
	if (len(out.Overlays) > 0 || out.OnBridge) && (mode.IsHost() || mode.IsNone() || mode.IsContainer()) {
		name := "bridge"
		if len(out.Overlays) > 0 {
			name = out.Overlays[0].Name
		}
		return Request{}, model.Errorf(model.Invalid, "network mode %q cannot be combined with network %s", mode, name)
	}
	return out, nil
}

func endpointOptions(ep *network.EndpointSettings) runtime.EndpointOptions {
	if ep == nil {
		return runtime.EndpointOptions{}
	}
	return runtime.EndpointOptions{MAC: ep.MacAddress, DriverOpts: ep.DriverOpts, GwPriority: ep.GwPriority}
}

// checkBuiltinEndpoint rejects settings that predefined networks do not support.
func checkBuiltinEndpoint(name string, ep *network.EndpointSettings) error {
	switch {
	case ep == nil:
		return nil
	case ep.IPAMConfig != nil && (ep.IPAMConfig.IPv4Address.IsValid() || ep.IPAMConfig.IPv6Address.IsValid()):
		return model.Errorf(model.Invalid,
			"invalid config for network %s: invalid endpoint settings: user specified IP address is supported on user defined networks only", name)
	case len(ep.Aliases) > 0:
		return model.Errorf(model.Invalid,
			"invalid config for network %s: invalid endpoint settings: network-scoped aliases are only supported for user-defined networks", name)
	}
	return checkEndpoint(name, ep)
}

func parseEndpoint(name string, ep *network.EndpointSettings) (runtime.OverlayRequest, error) {
	o := runtime.OverlayRequest{Name: name}
	if ep == nil {
		return o, nil
	}
	o.NetworkID, o.Aliases, o.Links, o.EndpointOptions = ep.NetworkID, ep.Aliases, ep.Links, endpointOptions(ep)
	var four, six netip.Addr
	if ep.IPAMConfig != nil {
		four, six = ep.IPAMConfig.IPv4Address, ep.IPAMConfig.IPv6Address
	}
	if ep.NetworkID != "" && ep.IPPrefixLen != 0 { // allocated by the swarm
		o.Address = netip.PrefixFrom(four, ep.IPPrefixLen)
		if !o.Address.IsValid() {
			return o, model.Errorf(model.Invalid, "network %s: prefix length %d of address %s", name, ep.IPPrefixLen, four)
		}
		if six.IsValid() {
			o.Address6 = netip.PrefixFrom(six, ep.GlobalIPv6PrefixLen)
		}
		return o, nil
	}
	for _, a := range []netip.Addr{four, six} {
		if a.IsValid() {
			o.Wanted = append(o.Wanted, a)
		}
	}
	return o, checkEndpoint(name, ep)
}

// checkEndpoint rejects malformed links and driver options.
func checkEndpoint(name string, ep *network.EndpointSettings) error {
	if err := checkLinks(ep.Links); err != nil {
		return err
	}
	_, err := docker.ParseInterface(name, endpointOptions(ep))
	return err
}
