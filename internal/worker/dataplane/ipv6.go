package dataplane

import (
	"errors"
	"net/netip"
	"os"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// ports6 returns the ports of a container that serve IPv6 clients. With IPv6 on the ingress network, these are all that
// are not bound to IPv4. Without it, only standalone containers have any: those at an IPv6 address. Callers hold mu.
func (d *Dataplane) ports6(id string, l lease) []runtime.PortBinding {
	enabled := d.want.Node().GetIngressAddr6() != ""
	if len(l.Ports) == 0 || l.Service != "" && !enabled || !kernelHasIPv6() {
		return nil
	}
	return d.ports.ForIPv6(id, enabled)
}

func kernelHasIPv6() bool {
	_, err := os.Stat("/proc/sys/net/ipv6")
	return err == nil
}

// ingressTask returns the index of the ingress network among a lease's overlays, or -1, and what the managers report of
// its task there. Callers hold mu.
func (d *Dataplane) ingressTask(l lease) (index int, six netip.Prefix, udpPorts []uint16) {
	index = slices.IndexFunc(l.Overlays, func(o runtime.OverlayRequest) bool { return d.want.Network(o.NetworkID).GetIngress() })
	if index >= 0 {
		six, udpPorts = d.want.IngressTask(strings.TrimPrefix(l.Name, "/"), l.Overlays[index].Address.Addr())
	}
	return index, six, udpPorts
}

// adoptIPv6 adds to a sandbox's lease the IPv6 address that its task got in the ingress network after its container was
// created. Callers hold mu, and configure the sandbox next.
func (d *Dataplane) adoptIPv6(s *sandbox) error {
	i, six, _ := d.ingressTask(s.lease)
	if !six.IsValid() || s.Overlays[i].Address6.IsValid() {
		return nil
	}
	s.Overlays = slices.Clone(s.Overlays)
	s.Overlays[i].Address6 = six
	d.state.Leases[s.id] = s.lease
	return errors.Join(d.save(), d.policies.Ensure(d.policyPlan(), &kernel.Report{Repair: true}))
}

// keepAdoptedIPv6 completes the request for a connected container, which lacks the address of adoptIPv6. Callers hold mu.
func (d *Dataplane) keepAdoptedIPv6(req *runtime.SandboxRequest) {
	for _, had := range d.state.Leases[req.ContainerID].Overlays {
		i := slices.IndexFunc(req.Overlays, func(o runtime.OverlayRequest) bool {
			return o.NetworkID == had.NetworkID && o.Address == had.Address && !o.Address6.IsValid()
		})
		if i >= 0 && d.want.Network(had.NetworkID).GetIngress() {
			req.Overlays = slices.Clone(req.Overlays)
			req.Overlays[i].Address6 = had.Address6
		}
	}
}

// updateIPv6 configures the sandboxes whose IPv6 address or UDP ports in the ingress network arrive with an update.
// Callers hold mu.
func (d *Dataplane) updateIPv6(p netplan.Plan) error {
	if d.want.Node().GetIngressAddr6() == "" {
		return nil
	}
	names := map[string]bool{}
	for _, e := range p.Update.GetEndpoints() {
		if e.GetNodeId() == d.want.Node().GetId() {
			names[e.GetName()] = true
		}
	}
	var errs []error
	for _, s := range d.sandboxes {
		if !names[strings.TrimPrefix(s.Name, "/")] {
			continue
		}
		i, six, udpPorts := d.ingressTask(s.lease)
		lacksAddress := six.IsValid() && !s.Overlays[i].Address6.IsValid()
		if lacksAddress || s.answers != nil && !slices.Equal(s.answers.UDPPorts, udpPorts) {
			errs = append(errs, d.ensureSandbox(s, &kernel.Report{Repair: true}))
		}
	}
	return errors.Join(errs...)
}

// updateIPv6Labels updates the engine labels netspec.IPv6HostLabel and netspec.NoIPv6Label. Callers hold mu.
func (d *Dataplane) updateIPv6Labels() {
	all, err := kernel.Dump(func() ([]netlink.Addr, error) { return d.host.AddrList(nil, netlink.FAMILY_V6) })
	if err != nil {
		return // the next check tries again
	}
	var labels []string
	host, _ := d.hops()
	own := netip.PrefixFrom(host.V6, 48) // includes the local network
	if slices.ContainsFunc(all, func(a netlink.Addr) bool {
		ip, _ := netip.AddrFromSlice(a.IP)
		return a.Scope == unix.RT_SCOPE_UNIVERSE && !ip.Unmap().Is4() && !own.Contains(ip)
	}) {
		labels = append(labels, netspec.IPv6HostLabel+"=true")
	}
	if cause := d.noIPv6(); cause != "" {
		labels = append(labels, netspec.NoIPv6Label+"="+cause)
	}
	if !slices.Equal(labels, d.ipv6Labels) {
		d.ipv6Labels = labels
		wake(d.labelsChanged)
	}
}

// noIPv6 returns the value of netspec.NoIPv6Label, or "". Callers hold mu.
func (d *Dataplane) noIPv6() string {
	if !kernelHasIPv6() {
		return netspec.NoIPv6Kernel
	}
	if in := d.want.Ingress(); in != nil {
		if under, err := d.lookUpUnderlay(); err == nil && d.insideMTU(in, under.mtu) < netspec.MinIPv6MTU {
			return netspec.NoIPv6MTU
		}
	}
	return ""
}
