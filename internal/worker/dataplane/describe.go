package dataplane

import (
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/network"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/worker/dataplane/localnet"
)

// OwnBridge implements runtime.Bridges.
func (d *Dataplane) OwnBridge() network.Network {
	d.mu.Lock()
	defer d.mu.Unlock()
	n := describe("bridge", "bridge", "local")
	n.Options = map[string]string{
		"com.docker.network.bridge.name": d.bridge, "com.docker.network.bridge.default_bridge": "true",
		netspec.ICCOption: strconv.FormatBool(!d.settings.NoICC), netspec.MasqueradeOption: "true",
		netspec.HostBindingOption: "0.0.0.0", netspec.MTUOption: strconv.Itoa(d.local.MTU(d.settings.MTU)),
	}
	if a := d.state.Address; a.IsValid() {
		n.IPAM.Config = append(n.IPAM.Config, network.IPAMConfig{Subnet: a.Masked(), Gateway: a.Addr()})
	}
	return n
}

// SwarmNetworks implements runtime.Bridges.
func (d *Dataplane) SwarmNetworks() []network.Network {
	d.mu.Lock()
	defer d.mu.Unlock()
	var out []network.Network
	list := slices.DeleteFunc(d.needed(), localnet.IsLocal)
	if in := d.want.Ingress(); in != nil && !slices.Contains(list, in) {
		list = append(list, in)
	}
	for _, n := range list {
		out = append(out, describeOverlay(n))
	}
	return out
}

func describe(name, driver, scope string) network.Network {
	return network.Network{
		Name: name, Driver: driver, Scope: scope, EnableIPv4: true,
		IPAM: network.IPAM{Driver: "default", Config: []network.IPAMConfig{}}, Options: map[string]string{}, Labels: map[string]string{},
	}
}

func describeOverlay(n *skepv1.OverlayNetwork) network.Network {
	out := describe(n.GetName(), "overlay", "swarm")
	out.ID, out.Internal, out.Attachable, out.Ingress = n.GetId(), n.GetInternal(), n.GetAttachable(), n.GetIngress()
	var vnis []string
	for _, s := range n.GetSubnets() {
		subnet, err := netip.ParsePrefix(s.GetSubnet())
		if err != nil {
			continue // no link was made for it either
		}
		gateway, _ := netip.ParseAddr(s.GetGateway()) // zero if there is no gateway
		out.IPAM.Config = append(out.IPAM.Config, network.IPAMConfig{Subnet: subnet, Gateway: gateway})
		out.EnableIPv6 = out.EnableIPv6 || subnet.Addr().Is6()
		if s.GetVni() != 0 {
			vnis = append(vnis, strconv.Itoa(int(s.GetVni())))
		}
	}
	out.Options["com.docker.network.driver.overlay.vxlanid_list"] = strings.Join(vnis, ",")
	if n.GetEncrypted() && !n.GetEncryptionPending() {
		out.Options["encrypted"] = ""
	}
	if n.GetMtu() != 0 {
		out.Options[netspec.MTUOption] = strconv.Itoa(int(n.GetMtu()))
	}
	return out
}
