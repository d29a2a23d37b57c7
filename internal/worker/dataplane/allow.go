package dataplane

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/worker/dataplane/firewall"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
	"github.com/skep-dev/skep/internal/worker/gossip"
)

// Allow adds (on) or removes the rules that accept traffic of containers and other nodes in the host's other
// firewalls, and persists the choice. It returns the chains that contain such rules. The error reports what still
// drops packets.
func (d *Dataplane) Allow(_ context.Context, on bool) ([]string, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.state.Through, d.state.PortsOpen = on, on
	if err := errors.Join(d.save(), d.leaseFile.Wait()); err != nil {
		return nil, err
	}
	if !on {
		if err := d.firewalls.Close(); err != nil {
			return nil, err
		}
	}
	d.firewalls.Recheck()
	if err := d.firewalls.Ensure(d.firewallTraffic(), &kernel.Report{Repair: true}); err != nil {
		return nil, err
	}
	if command := d.firewalls.Command(); on && command != "" {
		return nil, model.Errorf(model.Precondition, "only firewalld can change its rules on this node; run: %s", command)
	}
	if blocked := d.firewalls.Blocked(); on && blocked != "" {
		return nil, model.Errorf(model.Unavailable, "%s", blocked)
	}
	return d.firewalls.Opened()
}

// Blocked describes which container packets the host's other firewalls drop, and where; empty if they drop none.
func (d *Dataplane) Blocked() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.firewalls.Blocked()
}

// ClosedPort describes where the host's other firewalls drop connections from outside to a TCP port, and how to open it.
// It is empty if they accept them, or cannot be read, which the periodic check reports.
func (d *Dataplane) ClosedPort(port uint16) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	closed, _ := d.firewalls.ClosedPort(port)
	return closed
}

// firewallTraffic returns the traffic that other firewalls must accept. Callers hold mu.
func (d *Dataplane) firewallTraffic() firewall.Traffic {
	w := firewall.Traffic{
		Container: d.state.Address.Addr().Next(), Allowed: d.state.Through, Ports: d.inputPorts(), Peers: d.peers(),
		Proxies: d.state.RouterProxies, PortsAllowed: d.state.PortsOpen,
	}
	w.Addr, _ = netip.ParseAddr(d.want.Node().GetDataAddr()) // zero outside of a swarm
	if d.local.ServesIPv6() {
		w.Container6 = d.local.Addr6(w.Container)
	}
	if d.mesh.Space == nil {
		return w
	}
	_, mesh := d.hops()
	w.Mesh = mesh.V4
	if d.want.Node().GetIngressAddr6() != "" {
		w.Mesh6 = mesh.V6
	}
	return w
}

// SetManagerPort sets the TCP port on which this node listens for cluster management; zero for none.
func (d *Dataplane) SetManagerPort(port uint16) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.state.ManagerPort == port {
		return
	}
	d.state.ManagerPort = port
	if err := d.save(); err != nil {
		d.cfg.Log.Warn("port for cluster management not saved", slog.Any("error", err))
	}
	d.firewalls.Watch(d.firewallTraffic(), &kernel.Report{Repair: true})
}

// SetRouterPorts sets the ports of the HTTPS router from its settings; nil for none. They are saved, so that the rules
// for them stay while the daemon restarts.
func (d *Dataplane) SetRouterPorts(settings *skepv1.RouterSettings) {
	var ports []uint16
	if settings != nil {
		ports = []uint16{uint16(settings.GetHttpPort()), uint16(settings.GetHttpsPort())}
	}
	var proxies []netip.Addr
	for _, text := range settings.GetTrustedProxies() {
		if p, err := netip.ParsePrefix(text); err == nil && p.IsSingleIP() {
			proxies = append(proxies, p.Addr())
		} else if err == nil {
			proxies = append(proxies, p.Addr().Next())
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if slices.Equal(d.state.RouterPorts, ports) && slices.Equal(d.state.RouterProxies, proxies) {
		return
	}
	d.state.RouterPorts, d.state.RouterProxies = ports, proxies
	if err := d.save(); err != nil {
		d.cfg.Log.Warn("ports of the HTTPS router not saved", slog.Any("error", err))
	}
	d.firewalls.Watch(d.firewallTraffic(), &kernel.Report{Repair: true})
}

// inputPorts returns the ports at which other nodes and the router's clients reach this one. Callers hold mu.
func (d *Dataplane) inputPorts() []firewall.Port {
	var out []firewall.Port
	add := func(p firewall.Port) {
		if !slices.Contains(out, p) {
			out = append(out, p)
		}
	}
	if d.state.ManagerPort != 0 {
		add(firewall.Port{Protocol: unix.IPPROTO_TCP, Number: d.state.ManagerPort, Public: true})
	}
	for _, number := range d.state.RouterPorts {
		add(firewall.Port{Protocol: unix.IPPROTO_TCP, Number: number, Public: true, Clients: true})
	}
	if d.want.Node().GetId() == "" { // not in a swarm yet: most swarms use the default port
		add(firewall.Port{Protocol: unix.IPPROTO_UDP, Number: model.DefaultVXLANPort})
	}
	for _, p := range d.swarmPorts() {
		port := firewall.Port{Protocol: unix.IPPROTO_UDP, Number: p.HostPort}
		if p.Protocol == "tcp" {
			port.Protocol = unix.IPPROTO_TCP
		}
		port.Public = d.want.Node().GetInternet() && p.HostPort != gossip.Port // the others are WireGuard's
		if add(port); p.HostPort == netspec.ESPPort {
			add(firewall.Port{Protocol: unix.IPPROTO_ESP})
		}
	}
	return out
}

// peers returns the addresses of the nodes that share a network with this one, sorted. Callers hold mu.
func (d *Dataplane) peers() []netip.Addr {
	var out []netip.Addr
	for _, id := range d.want.Networks() {
		for _, n := range d.want.Nodes(id) {
			out = append(out, n.Addr)
		}
	}
	slices.SortFunc(out, netip.Addr.Compare)
	return slices.Compact(out)
}

// admitPeers opens the swarm's ports for the nodes of new endpoints, if that is allowed. Callers hold mu.
func (d *Dataplane) admitPeers(routes []netplan.Forward) {
	if d.state.PortsOpen && slices.ContainsFunc(routes, func(f netplan.Forward) bool { return !d.firewalls.Knows(f.Node) }) {
		d.firewalls.Watch(d.firewallTraffic(), &kernel.Report{Repair: true})
	}
}
