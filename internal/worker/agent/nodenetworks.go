package agent

import (
	"net/netip"
	"slices"

	"github.com/moby/moby/api/types/network"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/network/netspec"
)

// ofNode reports whether a swarm network is node-local, as with Docker's bridge, macvlan and ipvlan drivers. Each
// node creates its own instance, whose containers reach each other and whatever the driver connects them to.
func ofNode(n *api.Network) bool {
	return slices.Contains(netspec.NodeDrivers(), n.GetDriverState().GetName()) &&
		!netspec.PredefinedNetwork(n.GetSpec().GetAnnotations().GetName())
}

// made returns the request that creates this node's instance of a node-local network used by its tasks, or nil.
func (t *Attachments) made(id string) *network.CreateRequest {
	t.mu.Lock()
	a := t.agent
	t.mu.Unlock()
	if a == nil || id == "" {
		return nil
	}
	return a.worker.nodeNetwork(id)
}

// nodeNetwork looks up a node-local network among this node's service tasks, which all have the same spec for it.
func (w *worker) nodeNetwork(id string) *network.CreateRequest {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, m := range w.tasks {
		task, _ := m.current()
		if task.GetSpec().GetAttachment() != nil {
			continue
		}
		for _, a := range task.GetNetworks() {
			if n := a.GetNetwork(); n.GetId() == id && ofNode(n) {
				return nodeNetwork(n.GetSpec())
			}
		}
	}
	return nil
}

// nodeNetwork returns the request that a user would send to create the network on one node.
func nodeNetwork(spec *api.NetworkSpec) *network.CreateRequest {
	six := spec.GetIpv6Enabled()
	req := &network.CreateRequest{
		Name: spec.GetAnnotations().GetName(), Driver: spec.GetDriverConfig().GetName(), Internal: spec.GetInternal(),
		Attachable: spec.GetAttachable(),
	}
	if from := spec.GetNetwork(); from != "" {
		req.ConfigFrom = &network.ConfigReference{Network: from}
		return req
	}
	req.Options, req.Labels, req.EnableIPv6 = spec.GetDriverConfig().GetOptions(), spec.GetAnnotations().GetLabels(), &six
	req.IPAM = new(network.IPAM)
	for _, c := range spec.GetIpam().GetConfigs() {
		one := network.IPAMConfig{}
		one.Subnet, _ = netip.ParsePrefix(c.GetSubnet()) // validated by the managers; empty yields the zero value
		one.IPRange, _ = netip.ParsePrefix(c.GetRange())
		one.Gateway, _ = netip.ParseAddr(c.GetGateway())
		req.IPAM.Config = append(req.IPAM.Config, one)
	}
	return req
}
