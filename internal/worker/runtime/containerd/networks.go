package containerd

import (
	"context"
	"errors"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/events"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/containerd/netconfig"
)

// network returns a copy of the part of the record that determines the container's networking.
func (s *saved) network() *netconfig.Container {
	return &netconfig.Container{
		ID: s.ID, Name: s.Name, Config: s.Config, Host: s.Host, Running: isRunning(*s), Attachments: s.Attachments, Sandbox: s.Sandbox,
		UserNS: s.UserNS,
	}
}

// networkDefaults returns the daemon's current defaults for containers' networking.
func (e *Engine) networkDefaults() netconfig.Defaults {
	set := e.settings.Load()
	return netconfig.Defaults{
		DNS: set.DNS, DNSSearch: set.DNSSearch, DNSOptions: set.DNSOptions, HostGateways: set.HostGateways, PublishAt: set.PublishAt,
	}
}

// writeNetFiles writes a container's hosts, hostname and resolv.conf.
func (e *Engine) writeNetFiles(s *saved) error {
	return s.network().WriteFiles(e.containerDir(s.ID), e.linkTargets(s), e.networkDefaults())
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
	next := s.network()
	if changed, err := next.Connect(to); err != nil || !changed {
		return err
	}
	s.Attachments, s.Sandbox = next.Attachments, next.Sandbox
	if err := e.reconnect(ctx, c, &s); err != nil {
		return err
	}
	if isRunning(s) {
		e.networkEvent(s.ID, events.ActionConnect, s.network().Network(to))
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
	next := s.network()
	left := next.Network(from)
	if err := next.Disconnect(from); err != nil {
		return err
	}
	s.Attachments, s.Sandbox = next.Attachments, next.Sandbox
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
		return model.Errorf(model.Invalid,
			"container sharing network namespace with another container or host cannot be connected to any other network")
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
	req, err := next.network().SandboxRequest(e.networkDefaults())
	if err != nil {
		return err
	}
	if len(req.Ports) > 0 && len(next.Sandbox.Ports) > 0 {
		req.Ports = next.Sandbox.Ports
	}
	if was := e.view(c).Name; was != next.Name {
		req.Former = was
	}
	next.Sandbox, err = e.cfg.Network.Attach(ctx, req)
	if err != nil {
		return err
	}
	err = e.writeNetFiles(next)
	if err == nil {
		err = e.saveNetworks(c, next)
	}
	return e.restoreName(ctx, req, err)
}

// saveNetworks records what reconnect did.
func (e *Engine) saveNetworks(c *record, next *saved) error {
	return e.change(c, func(to *saved) {
		to.Attachments, to.Sandbox, to.Name = next.Attachments, next.Sandbox, next.Name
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
	for _, n := range s.network().Networks() {
		e.networkEvent(s.ID, action, n)
	}
	if name := s.network().BuiltinNetwork(); name != "" {
		e.networkEvent(s.ID, action, runtime.OverlayRequest{Name: name})
	}
}
