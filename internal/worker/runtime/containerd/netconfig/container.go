package netconfig

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
	"github.com/skep-dev/skep/internal/worker/userns"
)

// Attachments are the networks that a container is configured to join. They are stored in its record.
type Attachments struct {
	// Overlays are its networks other than the local one.
	Overlays []runtime.OverlayRequest
	// OnBridge is set if it joins the local network although its network mode names another one, OffBridge if it does
	// not join it although its mode names no other.
	OnBridge, OffBridge bool
	// BridgeOptions are the requested options of its endpoint on the local network.
	BridgeOptions runtime.EndpointOptions
}

// Container is a copy of the part of a container's record that determines its networking. Its slices and pointers are
// shared with the record: methods replace them and never write through them.
type Container struct {
	Attachments

	ID, Name string
	Config   *container.Config
	Host     *container.HostConfig
	// Running is also set while the container is paused.
	Running bool
	// Sandbox is what the network assigned when the container was last connected.
	Sandbox runtime.Sandbox
	// UserNS is the mapping of the container's user namespace.
	UserNS userns.Mapping
}

// Defaults are the daemon's settings for containers that have none of their own.
type Defaults struct {
	// DNS, DNSSearch and DNSOptions configure the resolver; if empty, the host's settings apply.
	DNS                   []netip.Addr
	DNSSearch, DNSOptions []string
	// HostGateways are the addresses of host-gateway; if empty, the gateway of the local network.
	HostGateways []netip.Addr
	// PublishAt is the host address of ports published on the local network; zero for all addresses.
	PublishAt netip.Addr
}

// Networks returns the container's networks other than the local one, with their addresses if it is connected.
func (c *Container) Networks() []runtime.OverlayRequest {
	out := slices.Clone(c.Overlays)
	copy(out, c.Sandbox.Attached)
	return out
}

// Network returns the element of Networks that n refers to, or n if there is none.
func (c *Container) Network(n runtime.OverlayRequest) runtime.OverlayRequest {
	if i := c.index(n); i >= 0 {
		return c.Networks()[i]
	}
	return n
}

// index returns the index of a network in a container's Overlays, -1 if it is not among them. The
// container may have been connected by the network's name, its ID or an ID prefix.
func (c *Container) index(n runtime.OverlayRequest) int {
	is := func(o runtime.OverlayRequest) bool {
		return n.NetworkID != "" && (o.NetworkID == n.NetworkID || o.NetworkID == "" && o.Name != "" && strings.HasPrefix(n.NetworkID, o.Name)) ||
			n.Name != "" && (o.Name == n.Name || o.NetworkID == n.Name)
	}
	if i := slices.IndexFunc(c.Sandbox.Attached, is); i >= 0 && i < len(c.Overlays) {
		return i
	}
	return slices.IndexFunc(c.Overlays, is)
}

// OnDefaultBridge reports whether a container is on the local network at the user's request. A task is attached
// to it only for egress, which does not count.
func (c *Container) OnDefaultBridge() bool {
	task := slices.ContainsFunc(c.Overlays, func(o runtime.OverlayRequest) bool { return o.Address.IsValid() })
	return c.OnBridge || docker.OnBridge(c.Host.NetworkMode) && !c.OffBridge && !task
}

// BuiltinNetwork returns the predefined network that the container is on: bridge, host or none; "" if there is none.
func (c *Container) BuiltinNetwork() string {
	switch {
	case len(c.Overlays) > 0 && !c.OnDefaultBridge(), c.OffBridge: // the local network only provides egress
		return ""
	case c.OnBridge || docker.OnBridge(c.Host.NetworkMode):
		return "bridge"
	case c.Sandbox.NetworkName != "":
		return c.Sandbox.NetworkName
	}
	return string(c.Host.NetworkMode)
}

// Connect adds a network, and reports whether that changed anything. A stopped container that is already on a swarm
// network gets the new endpoint settings; on other networks it keeps the old ones.
func (c *Container) Connect(to runtime.OverlayRequest) (changed bool, err error) {
	if _, err := docker.ParseInterface(to.Name, to.EndpointOptions); err != nil {
		return false, err
	}
	if err := checkLinks(to.Links); err != nil {
		return false, err
	}
	local, swarmScoped, i := to.Name == "bridge", len(to.NetworkID) == model.IDLength, c.index(to)
	if local && c.OnDefaultBridge() || i >= 0 {
		switch {
		case !c.Running && swarmScoped:
			c.Overlays = slices.Clone(c.Overlays)
			c.Overlays[i], c.Sandbox.Attached = to, nil
			return true, nil
		case !c.Running:
			return false, nil
		case swarmScoped:
			return false, model.Errorf(model.Exists, "%s is already attached to network %s", c.Name, to.Name)
		}
		return false, model.Errorf(model.Denied, "endpoint with name %s already exists in network %s", c.Name, to.Name)
	}
	if local {
		c.OnBridge, c.OffBridge, c.BridgeOptions = true, false, to.EndpointOptions
	} else {
		c.Overlays = append(slices.Clip(c.Overlays), to)
	}
	return true, nil
}

// Disconnect removes a network.
func (c *Container) Disconnect(from runtime.OverlayRequest) error {
	i := c.index(from)
	switch {
	case i >= 0:
		if i < len(c.Sandbox.Attached) {
			c.Sandbox.Attached = slices.Delete(slices.Clone(c.Sandbox.Attached), i, i+1)
		}
		c.Overlays = slices.Delete(slices.Clone(c.Overlays), i, i+1)
		if len(c.Overlays) == 0 && !docker.OnBridge(c.Host.NetworkMode) && !c.OnBridge {
			c.OffBridge = true
		}
	case from.Name == "bridge" && c.OnDefaultBridge():
		c.OnBridge, c.OffBridge = false, true
	case c.Running:
		return model.Errorf(model.Denied, "container %s is not connected to network %s", c.ID, cmp.Or(from.Name, from.NetworkID))
	default: // Docker's message, which tools match on
		return model.Errorf(model.Denied, "container %s is not connected to the network %s", c.ID, cmp.Or(from.Name, from.NetworkID))
	}
	return nil
}
