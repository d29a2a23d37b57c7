package local

import (
	"context"
	"net/netip"
	"time"

	"github.com/moby/moby/api/types/events"
	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// Connect connects a container of this node to a network.
func (a *API) Connect(ctx context.Context, container string, to network.Inspect, settings *network.EndpointSettings) error {
	o := runtime.OverlayRequest{Name: to.Name}
	switch to.Name {
	case "bridge":
	case "host", "none", "docker_gwbridge":
		return model.Errorf(model.Invalid, "container cannot be connected to network %s", to.Name)
	default:
		o.NetworkID = to.ID
	}
	if settings == nil {
		return a.engine.Connect(ctx, container, o)
	}
	settings = chosen(settings)
	if c := settings.IPAMConfig; c != nil {
		for _, addr := range []netip.Addr{c.IPv4Address, c.IPv6Address} {
			if addr.IsValid() {
				o.Wanted = append(o.Wanted, addr)
			}
		}
	}
	o.Aliases, o.Links, o.EndpointOptions = settings.Aliases, settings.Links, runtime.EndpointOptions{
		MAC: settings.MacAddress, DriverOpts: settings.DriverOpts, GwPriority: settings.GwPriority,
	}
	if o.Name == "bridge" && len(o.Wanted)+len(o.Aliases) > 0 {
		return model.Errorf(model.Invalid, "user specified IP addresses and aliases are supported on user defined networks only")
	}
	if o.Name == "bridge" && len(o.Links) > 0 {
		return model.Errorf(model.Invalid, "containers on the default network are linked when they are created: docker run --link")
	}
	return a.engine.Connect(ctx, container, o)
}

// chosen returns only the user-configurable endpoint settings. Tools that recreate a container pass
// back everything they inspected, including assigned values.
func chosen(ep *network.EndpointSettings) *network.EndpointSettings {
	if ep == nil {
		return nil
	}
	out := &network.EndpointSettings{
		IPAMConfig: ep.IPAMConfig, Links: ep.Links, Aliases: ep.Aliases, DriverOpts: ep.DriverOpts, GwPriority: ep.GwPriority,
	}
	if !derived(ep.MacAddress, ep.IPAddress) {
		out.MacAddress = ep.MacAddress
	}
	return out
}

// derived reports whether a MAC address was generated from the IP address, which is the default.
func derived(mac network.HardwareAddr, addr netip.Addr) bool {
	return len(mac) == 6 && addr.Is4() && string(mac[2:]) == string(addr.AsSlice())
}

// Disconnect takes a container of this node off a network.
func (a *API) Disconnect(ctx context.Context, container string, from network.Inspect) error {
	o := runtime.OverlayRequest{Name: from.Name, NetworkID: from.ID}
	if netspec.PredefinedNetwork(from.Name) {
		o.NetworkID = ""
	}
	return a.engine.Disconnect(ctx, container, o)
}

// CreateNetwork makes a network of this node.
func (a *API) CreateNetwork(ctx context.Context, req network.CreateRequest) (string, error) {
	if a.cfg.Bridges == nil {
		return "", model.Errorf(model.Unimplemented, "network %s: this node cannot create networks of its own", req.Name)
	}
	id, err := a.cfg.Bridges.CreateBridge(ctx, req)
	if err == nil {
		a.networkEvent(events.ActionCreate, id, req.Name, req.Driver)
	}
	return id, err
}

// NetworkWarning describes what is probably a mistake in the request for a network of this node; empty if nothing is.
func (a *API) NetworkWarning(req network.CreateRequest) string {
	if b, ok := a.cfg.Bridges.(interface {
		BridgeWarning(req network.CreateRequest) string
	}); ok {
		return b.BridgeWarning(req)
	}
	return ""
}

// RemoveNetwork deletes a network of this node.
func (a *API) RemoveNetwork(ctx context.Context, n network.Inspect) error {
	if a.cfg.Bridges == nil {
		return model.Errorf(model.NotFound, "network %s not found", n.Name)
	}
	err := a.cfg.Bridges.RemoveBridge(ctx, n.ID)
	if err == nil {
		a.networkEvent(events.ActionDestroy, n.ID, n.Name, n.Driver)
	}
	return err
}

func (a *API) networkEvent(action events.Action, id, name, driver string) {
	if driver == "" || driver == "default" {
		driver = "bridge"
	}
	now := time.Now()
	a.emit(events.Message{
		Type: events.NetworkEventType, Action: action, Scope: "local",
		Actor: events.Actor{ID: id, Attributes: map[string]string{"name": name, "type": driver}},
		Time:  now.Unix(), TimeNano: now.UnixNano(),
	})
}
