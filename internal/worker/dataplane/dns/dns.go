package dns

import (
	"context"
	"log/slog"
	"net/netip"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/vishvananda/netns"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/dnsnames"
	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/worker/keeper"
)

// Directory sends DNS records to the keeper.
type Directory struct{ *keeper.Keeper }

// Leave removes the records that a plan withdraws. When it returns, DNS no longer resolves to them.
func (n Directory) Leave(p netplan.Plan) { n.Learn(meanings(p.Leaving), true) }

// Merge applies the DNS changes of an update.
func (n Directory) Merge(p netplan.Plan) { n.Learn(meanings(p.Update), true) }

// SetLocal gives an address of this node its names in a network.
func (n Directory) SetLocal(network string, a netip.Addr, called []string) {
	n.Learn(dnsnames.Update{Locals: []dnsnames.Local{{Place: dnsnames.Place{Network: network, Addr: a}, Names: called}}}, false)
}

// UnsetLocal removes the names that SetLocal added.
func (n Directory) UnsetLocal(network string, a netip.Addr) {
	n.Learn(dnsnames.Update{GoneLocals: []dnsnames.Place{{Network: network, Addr: a}}}, false)
}

// Describe implements prometheus.Collector.
func (n Directory) Describe(ch chan<- *prometheus.Desc) { ch <- questions() }

// Collect implements prometheus.Collector: the keeper counts, since it outlives this process.
func (n Directory) Collect(ch chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second) //nolint:forbidigo // bounded; there is no caller to cancel it
	defer cancel()
	answered, err := n.Answered(ctx)
	if err != nil {
		return // the keeper is restarting
	}
	for by, count := range answered {
		ch <- prometheus.MustNewConstMetric(questions(), prometheus.CounterValue, float64(count), by)
	}
}

func questions() *prometheus.Desc {
	return prometheus.NewDesc("skep_network_dns_queries_total", "DNS queries of containers, by the source of the response.",
		[]string{"answered"}, nil)
}

// meanings returns the DNS changes in an update.
func meanings(u *skepv1.NetworkUpdate) dnsnames.Update {
	out := dnsnames.Update{GoneNetworks: u.GetRemovedNetworks(), GoneServices: u.GetRemovedServices()}
	for _, n := range u.GetNetworks() {
		m := dnsnames.Network{ID: n.GetId(), Name: n.GetName(), Ingress: n.GetIngress(), Shared: n.GetShared()}
		for _, sub := range n.GetSubnets() {
			if p, err := netip.ParsePrefix(sub.GetSubnet()); err == nil {
				m.Subnets = append(m.Subnets, p)
			}
		}
		out.Networks = append(out.Networks, m)
	}
	for _, v := range u.GetServices() {
		m := dnsnames.Service{ID: v.GetId(), Name: v.GetName(), Stack: v.GetStack(), Virtual: v.GetVirtual()}
		for _, vip := range v.GetVips() {
			if a := bareAddr(vip.GetAddr()); a.IsValid() && v.GetVirtual() {
				m.VIPs = append(m.VIPs, dnsnames.VIP{Network: vip.GetNetworkId(), Addr: a})
			}
		}
		out.Services = append(out.Services, m)
	}
	for _, e := range u.GetEndpoints() {
		m := dnsnames.Endpoint{
			Key: nameKey(e.GetKey()), Service: e.GetServiceId(), Name: e.GetName(), Aliases: e.GetAliases(), Names: e.GetNames(),
			Routable: e.GetRoutable(), Discoverable: e.GetDiscoverable(), Filtered: e.GetNamesFiltered(),
		}
		for _, text := range e.GetAddresses() {
			if a := bareAddr(text); a.IsValid() {
				m.Addrs = append(m.Addrs, a)
			}
		}
		out.Endpoints = append(out.Endpoints, m)
	}
	for _, k := range u.GetRemovedEndpoints() {
		out.GoneEndpoints = append(out.GoneEndpoints, nameKey(k))
	}
	return out
}

func nameKey(k *skepv1.EndpointKey) dnsnames.Key {
	return dnsnames.Key{Network: k.GetNetworkId(), Task: k.GetTaskId()}
}

// bareAddr reads an address with or without its prefix length; zero when it is none.
func bareAddr(text string) netip.Addr {
	text, _, _ = strings.Cut(text, "/")
	a, _ := netip.ParseAddr(text)
	return a.Unmap()
}

// Resolver serves a sandbox's DNS queries. NAT rules redirect port 53 to it, so that the container can run its own
// server on port 53.
type Resolver struct {
	keeper *keeper.Keeper
	log    *slog.Logger
	id     string
	at     keeper.Ports
}

// Ports returns where it listens; zero without one.
func (r *Resolver) Ports() keeper.Ports {
	if r == nil {
		return keeper.Ports{}
	}
	return r.at
}

// Listen starts serving the DNS queries of the sandbox whose namespace is ns.
func (n Directory) Listen(ns netns.NsHandle, b keeper.Sandbox, log *slog.Logger) (*Resolver, error) {
	at, err := n.Answer(int(ns), ResolverAddr, b)
	if err != nil {
		return nil, err
	}
	return &Resolver{n.Keeper, log, b.ID, at}, nil
}

// Close stops the resolver, when the container is removed or its resolver is about to be replaced.
func (r *Resolver) Close() {
	if r == nil {
		return
	}
	if err := r.keeper.Forget(r.id); err != nil {
		r.log.Warn("resolver not closed", slog.String("container_id", r.id), slog.Any("error", err))
	}
}

// ResolverAddr is the DNS server address of containers.
var ResolverAddr = netip.AddrFrom4([4]byte{127, 0, 0, 11}) //nolint:gochecknoglobals // a constant in all but syntax
