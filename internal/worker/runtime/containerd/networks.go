package containerd

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/docker"
)

// wanted are the networks that a new container is to be on.
type wanted struct {
	// overlays are those besides the local one, in the order of their names.
	overlays []runtime.OverlayRequest
	// onBridge is set if the container also joins the local network although its network mode names another;
	// offBridge if it does not join it although its mode names no other.
	onBridge, offBridge bool
	// bridge holds the endpoint options on the local network.
	bridge runtime.EndpointOptions
	// bridgeLinks are the links on the local network.
	bridgeLinks []string
}

// wantedNetworks parses the requested networks. Task containers come with addresses allocated by the swarm.
func wantedNetworks(mode container.NetworkMode, n *network.NetworkingConfig) (out wanted, err error) {
	endpoints := map[string]*network.EndpointSettings{}
	if n != nil {
		maps.Copy(endpoints, n.EndpointsConfig)
	}
	// The mode selects a network only if no endpoint does: a container that left the network of its mode can be
	// recreated from its inspect output, and tools connect networks one by one with the settings that they read.
	if own := string(mode); len(endpoints) == 0 && !docker.BuiltinNetwork(own) && !mode.IsContainer() {
		endpoints[own] = nil
	}
	out.offBridge = docker.OnBridge(mode) && len(endpoints) > 0
	for _, name := range slices.Sorted(maps.Keys(endpoints)) {
		ep := endpoints[name]
		if docker.BuiltinNetwork(name) {
			if err := onlyDefaults(name, ep); err != nil {
				return wanted{}, err
			}
			if docker.OnBridge(container.NetworkMode(name)) {
				out.onBridge, out.offBridge, out.bridge = !docker.OnBridge(mode), false, endpointOptions(ep)
				if ep != nil {
					out.bridgeLinks = ep.Links
				}
			}
			continue
		}
		o, err := wantedNetwork(name, ep)
		if err != nil {
			return wanted{}, err
		}
		out.overlays = append(out.overlays, o)
	}
	if (len(out.overlays) > 0 || out.onBridge) && (mode.IsHost() || mode.IsNone() || mode.IsContainer()) {
		name := "bridge"
		if len(out.overlays) > 0 {
			name = out.overlays[0].Name
		}
		return wanted{}, model.Errorf(model.Invalid, "network mode %q cannot be combined with network %s", mode, name)
	}
	return out, nil
}

func endpointOptions(ep *network.EndpointSettings) runtime.EndpointOptions {
	if ep == nil {
		return runtime.EndpointOptions{}
	}
	return runtime.EndpointOptions{MAC: ep.MacAddress, DriverOpts: ep.DriverOpts, GwPriority: ep.GwPriority}
}

// onlyDefaults refuses what predefined networks cannot do.
func onlyDefaults(name string, ep *network.EndpointSettings) error {
	switch {
	case ep == nil:
		return nil
	case ep.IPAMConfig != nil && (ep.IPAMConfig.IPv4Address.IsValid() || ep.IPAMConfig.IPv6Address.IsValid()):
		return model.Errorf(model.Invalid, "invalid config for network %s: invalid endpoint settings: user specified IP address is supported on user defined networks only", name)
	case len(ep.Aliases) > 0:
		return model.Errorf(model.Invalid, "invalid config for network %s: invalid endpoint settings: network-scoped aliases are only supported for user-defined networks", name)
	}
	return checkEndpoint(name, ep)
}

func wantedNetwork(name string, ep *network.EndpointSettings) (runtime.OverlayRequest, error) {
	o := runtime.OverlayRequest{Name: name}
	if ep == nil {
		return o, nil
	}
	o.NetworkID, o.Aliases, o.Links, o.EndpointOptions = ep.NetworkID, ep.Aliases, ep.Links, endpointOptions(ep)
	var four, six netip.Addr
	if ep.IPAMConfig != nil {
		four, six = ep.IPAMConfig.IPv4Address, ep.IPAMConfig.IPv6Address
	}
	if ep.NetworkID != "" && ep.IPPrefixLen != 0 { // the swarm gave it
		if o.Address = netip.PrefixFrom(four, ep.IPPrefixLen); !o.Address.IsValid() {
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

// checkEndpoint refuses what no endpoint of a container can have.
func checkEndpoint(name string, ep *network.EndpointSettings) error {
	if err := checkLinks(ep.Links); err != nil {
		return err
	}
	_, err := docker.ParseInterface(name, endpointOptions(ep))
	return err
}

// onBridge reports whether a container is on the local network at the user's request. A task is attached to it
// only for egress, which does not count.
func onBridge(s *saved) bool {
	task := slices.ContainsFunc(s.Overlays, func(o runtime.OverlayRequest) bool { return o.Address.IsValid() })
	return s.OnBridge || docker.OnBridge(s.Host.NetworkMode) && !s.OffBridge && !task
}

// overlayAt returns the index of a network in a container's Overlays, -1 if it is not among them. The
// container may have been connected by the network's name, its id or the beginning of that.
func overlayAt(s *saved, n runtime.OverlayRequest) int {
	is := func(o runtime.OverlayRequest) bool {
		return n.NetworkID != "" && (o.NetworkID == n.NetworkID || o.NetworkID == "" && o.Name != "" && strings.HasPrefix(n.NetworkID, o.Name)) ||
			n.Name != "" && (o.Name == n.Name || o.NetworkID == n.Name)
	}
	if i := slices.IndexFunc(s.Sandbox.Attached, is); i >= 0 && i < len(s.Overlays) {
		return i
	}
	return slices.IndexFunc(s.Overlays, is)
}

// Connect implements runtime.Connector.
func (e *Engine) Connect(ctx context.Context, ref string, to runtime.OverlayRequest) error {
	c, err := e.acquire(ctx, ref)
	if err != nil {
		return err
	}
	defer c.release()
	s := e.view(c)
	if err := e.changeable(&s, to.Name); err != nil {
		return err
	}
	if _, err := docker.ParseInterface(to.Name, to.EndpointOptions); err != nil {
		return err
	}
	if err := checkLinks(to.Links); err != nil {
		return err
	}
	local, swarms, i := to.Name == "bridge", len(to.NetworkID) == model.IDLength, overlayAt(&s, to)
	if local && onBridge(&s) || i >= 0 {
		switch {
		case !isRunning(s) && swarms:
			s.Overlays = slices.Clone(s.Overlays)
			s.Overlays[i], s.Sandbox.Attached = to, nil
			return e.saveNetworks(c, &s)
		case !isRunning(s):
			return nil
		case swarms:
			return model.Errorf(model.Exists, "%s is already attached to network %s", s.Name, to.Name)
		}
		return model.Errorf(model.Denied, "endpoint with name %s already exists in network %s", s.Name, to.Name)
	}
	if local {
		s.OnBridge, s.OffBridge, s.BridgeOptions = true, false, to.EndpointOptions
	} else {
		s.Overlays = append(slices.Clip(s.Overlays), to)
	}
	if err := e.reconnect(ctx, c, &s); err != nil {
		return err
	}
	if isRunning(s) {
		e.networkEvent(s.ID, events.ActionConnect, networkOf(&s, to))
	}
	return nil
}

// Disconnect implements runtime.Connector.
func (e *Engine) Disconnect(ctx context.Context, ref string, from runtime.OverlayRequest) error {
	c, err := e.acquire(ctx, ref)
	if err != nil {
		return err
	}
	defer c.release()
	s := e.view(c)
	if err := e.changeable(&s, from.Name); err != nil {
		return err
	}
	left := networkOf(&s, from)
	i := overlayAt(&s, from)
	switch {
	case i >= 0:
		if i < len(s.Sandbox.Attached) {
			s.Sandbox.Attached = slices.Delete(slices.Clone(s.Sandbox.Attached), i, i+1)
		}
		s.Overlays = slices.Delete(slices.Clone(s.Overlays), i, i+1)
		if len(s.Overlays) == 0 && !docker.OnBridge(s.Host.NetworkMode) && !s.OnBridge {
			s.OffBridge = true
		}
	case from.Name == "bridge" && onBridge(&s):
		s.OnBridge, s.OffBridge = false, true
	case isRunning(s):
		return model.Errorf(model.Denied, "container %s is not connected to network %s", s.ID, cmp.Or(from.Name, from.NetworkID))
	default: // Docker's message, which tools match on
		return model.Errorf(model.Denied, "container %s is not connected to the network %s", s.ID, cmp.Or(from.Name, from.NetworkID))
	}
	if err := e.reconnect(ctx, c, &s); err != nil {
		return err
	}
	if isRunning(s) {
		e.networkEvent(s.ID, events.ActionDisconnect, left)
	}
	return nil
}

// changeable refuses containers whose networks cannot change.
func (e *Engine) changeable(s *saved, name string) error {
	switch {
	case e.cfg.Network == nil:
		return model.Errorf(model.NotFound, "network %s not found", name)
	case s.Status == container.StateDead || s.Status == container.StateRemoving:
		return model.Errorf(model.Conflict, "container %s is marked for removal and cannot be connected or disconnected to the network", s.ID)
	case s.Host.NetworkMode.IsHost():
		return model.Errorf(model.Invalid, "container cannot be disconnected from host network or connected to host network")
	case s.Host.NetworkMode.IsContainer():
		return model.Errorf(model.Invalid, "container sharing network namespace with another container or host cannot be connected to any other network")
	case s.Host.NetworkMode.IsNone():
		return model.Errorf(model.Invalid, "container cannot be connected to multiple networks with one of the networks in private (none) mode")
	}
	return nil
}

// reconnect gives a container, which the caller has acquired, the networks and the name of next.
func (e *Engine) reconnect(ctx context.Context, c *record, next *saved) error {
	if !isRunning(*next) || !next.HasNet {
		return e.saveNetworks(c, next)
	}
	req, err := e.sandboxRequest(next)
	if err != nil {
		return err
	}
	if len(req.Ports) > 0 && len(next.Sandbox.Ports) > 0 {
		req.Ports = next.Sandbox.Ports
	}
	if was := e.view(c).Name; was != next.Name {
		req.Former = was
	}
	if next.Sandbox, err = e.cfg.Network.Attach(ctx, req); err != nil {
		return err
	}
	if err = e.writeNetFiles(next); err == nil {
		err = e.saveNetworks(c, next)
	}
	return e.restoreName(ctx, req, err)
}

// saveNetworks records what reconnect did.
func (e *Engine) saveNetworks(c *record, next *saved) error {
	return e.change(c, func(to *saved) {
		to.Overlays, to.OnBridge, to.OffBridge, to.BridgeOptions = next.Overlays, next.OnBridge, next.OffBridge, next.BridgeOptions
		to.Sandbox, to.Name = next.Sandbox, next.Name
	})
}

// restoreName restores a container's former name in its networks after a failed rename; otherwise DNS would serve
// a name that it does not have. It returns err, which is nil if nothing failed.
func (e *Engine) restoreName(ctx context.Context, req runtime.SandboxRequest, err error) error {
	if err == nil || req.Former == "" {
		return err
	}
	req.Name, req.Former = req.Former, req.Name
	_, again := e.cfg.Network.Attach(context.WithoutCancel(ctx), req)
	return errors.Join(err, again)
}

// networkOf returns what is known of a network that a container is on.
func networkOf(s *saved, n runtime.OverlayRequest) runtime.OverlayRequest {
	if i := overlayAt(s, n); i >= 0 {
		return wantedOverlays(s)[i]
	}
	return n
}

// networkEvent publishes a change of a container's networks.
func (e *Engine) networkEvent(id string, action events.Action, n runtime.OverlayRequest) {
	kind := "bridge"
	switch {
	case n.Name == "host":
		kind = "host"
	case n.Name == "none":
		kind = "null"
	case len(n.NetworkID) == model.IDLength:
		kind = "overlay"
	}
	e.bus.Publish(events.Message{Type: events.NetworkEventType, Action: action, Actor: events.Actor{
		ID: n.NetworkID, Attributes: map[string]string{"container": id, "name": n.Name, "type": kind},
	}})
}

// networkEvents publishes that a container that starts joins all its networks, or that one that has ended
// leaves them.
func (e *Engine) networkEvents(s *saved, action events.Action) {
	if !s.HasNet {
		return
	}
	for _, n := range wantedOverlays(s) {
		e.networkEvent(s.ID, action, n)
	}
	if name := localNetwork(s); name != "" {
		e.networkEvent(s.ID, action, runtime.OverlayRequest{Name: name})
	}
}

// wantedOverlays returns the networks of the swarm that a container is to be on, with what it has
// got there if it is connected already.
func wantedOverlays(s *saved) []runtime.OverlayRequest {
	out := slices.Clone(s.Overlays)
	copy(out, s.Sandbox.Attached)
	return out
}
