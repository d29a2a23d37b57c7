package local

import (
	"net/http"
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

func (a *API) inspectContainer(w http.ResponseWriter, r *http.Request) error {
	c, err := a.engine.Inspect(r.Context(), target(r))
	if err != nil {
		return err
	}
	a.nameNetworks(c)
	if httpapi.Bool(r, "size") {
		if err := a.addSizes(r.Context(), c); err != nil {
			return err
		}
	}
	version := httpapi.RequestVersion(r)
	if version.Before(45) {
		addShortID(c)
	}
	if version.Before(52) && c.NetworkSettings != nil {
		return httpapi.WriteJSON(w, http.StatusOK, legacyInspect{
			InspectResponse: c, Config: legacyConfig{Config: c.Config, MacAddress: chosenMAC(c)}, NetworkSettings: legacyNetwork(c.NetworkSettings),
		})
	}
	return httpapi.WriteJSON(w, http.StatusOK, c)
}

// nameNetworks gives the networks that every node has their ids, which the runtime does not know.
func (a *API) nameNetworks(c *container.InspectResponse) {
	if c.NetworkSettings == nil {
		return
	}
	for name, ep := range c.NetworkSettings.Networks {
		if ep != nil && netspec.PredefinedNetwork(name) {
			ep.NetworkID = localID(a.cfg.DaemonID, name)
		}
	}
}

// addShortID adds a container's short id to its aliases, where clients before API 1.45 look for it.
func addShortID(c *container.InspectResponse) {
	if c.NetworkSettings == nil {
		return
	}
	for name, ep := range c.NetworkSettings.Networks {
		if id := c.ID[:min(12, len(c.ID))]; ep != nil && !netspec.PredefinedNetwork(name) && !slices.Contains(ep.Aliases, id) {
			ep.Aliases = append(slices.Clone(ep.Aliases), id)
		}
	}
}

// legacyInspect is a container as clients before API 1.52 expect it: with the addresses on
// the local bridge beside those of each network.
type legacyInspect struct {
	*container.InspectResponse
	Config          legacyConfig
	NetworkSettings legacyNetworkSettings
}

type legacyConfig struct {
	*container.Config
	MacAddress string `json:",omitempty"`
}

// chosenMAC returns the container's MAC address on the network of its network mode, if the user set it.
func chosenMAC(c *container.InspectResponse) string {
	ep := c.NetworkSettings.Networks[string(c.HostConfig.NetworkMode)]
	if ep == nil || derived(ep.MacAddress, ep.IPAddress) {
		return ""
	}
	return ep.MacAddress.String()
}

type legacyNetworkSettings struct {
	*container.NetworkSettings
	Bridge, EndpointID, Gateway, IPAddress, IPv6Gateway, GlobalIPv6Address, MacAddress string
	LinkLocalIPv6Address                                                               string
	IPPrefixLen, GlobalIPv6PrefixLen, LinkLocalIPv6PrefixLen                           int
	HairpinMode                                                                        bool
	SecondaryIPAddresses, SecondaryIPv6Addresses                                       []struct{} // never any, null as with Docker
}

func legacyNetwork(n *container.NetworkSettings) legacyNetworkSettings {
	out := legacyNetworkSettings{NetworkSettings: n}
	ep := n.Networks["bridge"]
	if ep == nil {
		return out
	}
	text := func(a netip.Addr) string {
		if !a.IsValid() {
			return ""
		}
		return a.String()
	}
	out.EndpointID, out.MacAddress = ep.EndpointID, ep.MacAddress.String()
	out.IPPrefixLen, out.GlobalIPv6PrefixLen = ep.IPPrefixLen, ep.GlobalIPv6PrefixLen
	out.Gateway, out.IPAddress = text(ep.Gateway), text(ep.IPAddress)
	out.IPv6Gateway, out.GlobalIPv6Address = text(ep.IPv6Gateway), text(ep.GlobalIPv6Address)
	return out
}
