package fake

import (
	"cmp"
	"context"
	"slices"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// mode is the network that a container is created on.
func (c *record) mode() string {
	if m := string(c.host.NetworkMode); m != "" && m != "default" {
		return m
	}
	return "bridge"
}

// Connect implements runtime.Connector.
func (e *Engine) Connect(_ context.Context, ref string, to runtime.OverlayRequest) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	c, err := e.find(ref)
	if err != nil {
		return err
	}
	own, i, swarms := to.Name == c.mode(), c.network(to), len(to.NetworkID) == model.IDLength
	switch connected := own && !c.apart || i >= 0; {
	case connected && !c.running() && swarms:
		c.networks[i] = to
		return nil
	case connected && !c.running():
		return nil
	case connected && swarms:
		return model.Errorf(model.Exists, "%s is already attached to network %s", e.index.Name(c.id), to.Name)
	case connected:
		return model.Errorf(model.Denied, "endpoint with name %s already exists in network %s", e.index.Name(c.id), to.Name)
	}
	if own {
		c.apart = false
		return nil
	}
	c.networks = append(c.networks, to)
	return nil
}

// Disconnect implements runtime.Connector.
func (e *Engine) Disconnect(_ context.Context, ref string, from runtime.OverlayRequest) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	c, err := e.find(ref)
	if err != nil {
		return err
	}
	switch i := c.network(from); {
	case i >= 0:
		c.networks = slices.Delete(c.networks, i, i+1)
	case from.Name == c.mode() && !c.apart:
		c.apart = true
	case c.running():
		return model.Errorf(model.Denied, "container %s is not connected to network %s", c.id, cmp.Or(from.Name, from.NetworkID))
	default:
		return model.Errorf(model.Denied, "container %s is not connected to the network %s", c.id, cmp.Or(from.Name, from.NetworkID))
	}
	return nil
}

func (c *record) network(n runtime.OverlayRequest) int {
	return slices.IndexFunc(c.networks, func(o runtime.OverlayRequest) bool {
		return n.Name != "" && o.Name == n.Name || n.NetworkID != "" && o.NetworkID == n.NetworkID
	})
}

// Unlink implements runtime.Connector. No container here has links.
func (*Engine) Unlink(_ context.Context, link string) error {
	return model.Errorf(model.NotFound, "no link %s", link)
}
