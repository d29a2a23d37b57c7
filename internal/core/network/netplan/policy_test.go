package netplan_test

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/netplan"
)

func TestGuard(t *testing.T) {
	s := netplan.NewState()
	endpoint := func(network, task, service, node, addr string, routable bool) *skepv1.OverlayEndpoint {
		return &skepv1.OverlayEndpoint{
			Key: &skepv1.EndpointKey{NetworkId: network, TaskId: task}, ServiceId: service, NodeId: node, NodeAddr: "192.0.2.1",
			Addresses: []string{addr + "/24"}, Routable: routable,
		}
	}
	source := func(network, service string, ports ...uint32) *skepv1.AllowedSource {
		out := &skepv1.AllowedSource{NetworkId: network, ServiceId: service}
		for _, p := range ports {
			out.Ports = append(out.Ports, &skepv1.AllowedPort{Protocol: 6, From: p})
		}
		return out
	}
	s.Merge(&skepv1.NetworkUpdate{
		Complete: true, Version: 1, Node: &skepv1.LocalNode{Id: "n1"},
		Networks: []*skepv1.OverlayNetwork{{Id: "in", Ingress: true}, {Id: "a", Closed: true}, {Id: "b"}},
		Endpoints: []*skepv1.OverlayEndpoint{
			endpoint("a", "web.1", "web", "n1", "10.0.1.2", true), endpoint("a", "db.1", "db", "n2", "10.0.1.3", true),
			endpoint("a", "api.1", "api", "n2", "10.0.1.4", true), endpoint("b", "api.1", "api", "n2", "10.0.2.4", true),
			endpoint("a", "old.1", "old", "n2", "10.0.1.4", false), // its address has gone to another task
			endpoint("in", "web.1", "web", "n1", "10.0.0.2", true), endpoint("in", "free.1", "free", "n1", "10.0.0.3", true),
		},
		Policies: []*skepv1.ServicePolicy{
			{
				ServiceId: "web", Sources: []*skepv1.AllowedSource{
					source("a", "api", 81, 80), source("a", "", 443), source("a", "old"), source("b", "db"),
				},
			},
			{ServiceId: "db", Sources: []*skepv1.AllowedSource{source("a", "web", 5432)}},
			{ServiceId: "api", Sources: []*skepv1.AllowedSource{source("b", "web")}},
		},
	})
	tcp := func(ports ...uint16) netplan.Reach {
		var r netplan.Reach
		for _, p := range ports {
			r.Ports = append(r.Ports, netplan.PortRange{Protocol: 6, From: p, To: p})
		}
		return r
	}
	addrs := func(text string) []netip.Addr { return []netip.Addr{netip.MustParseAddr(text)} }
	g := s.Guard("a", "web")
	want := netplan.Guard{Network: "a", Service: "web", AnySource: tcp(443), Relations: []netplan.Relation{
		{Out: tcp(443), Addresses: addrs("10.0.1.2")}, // all sources, including its own tasks
		{Out: tcp(5432), Addresses: addrs("10.0.1.3")}, {In: tcp(80, 81), Addresses: addrs("10.0.1.4")},
	}}
	if diff := cmp.Diff(want, *g, cmp.Comparer(func(a, b netip.Addr) bool { return a == b })); diff != "" {
		t.Error(diff)
	}
	for _, c := range []struct {
		other string
		began bool
		port  uint16
		want  bool
	}{
		{"10.0.1.4", true, 80, true},
		{"10.0.1.4", true, 82, false},
		{"10.0.1.4", false, 80, false},
		{"10.0.1.3", false, 5432, true},
		{"10.0.1.3", true, 5432, false},
		{"10.0.1.99", true, 443, true},
	} {
		if got := g.Allows(netip.MustParseAddr(c.other), c.began, 6, c.port); got != c.want {
			t.Errorf("%+v: %v", c, got)
		}
	}
	// In the ingress network services are closed if they have a policy, or may have one that has not arrived yet.
	for _, c := range []struct {
		network, addr, service string
		closed                 bool
	}{
		{"a", "10.0.1.2", "web", true},
		{"a", "10.0.1.99", "", true},
		{"b", "10.0.2.2", "", false},
		{"in", "10.0.0.2", "web", true},
		{"in", "10.0.0.3", "free", false},
		{"in", "10.0.0.99", "", true},
	} {
		if service, closed := s.Closed(c.network, netip.MustParseAddr(c.addr)); service != c.service || closed != c.closed {
			t.Errorf("%s %s: service %q, closed %v", c.network, c.addr, service, closed)
		}
	}
	// Only what may forbid something ends connections.
	for i, c := range []struct {
		u       *skepv1.NetworkUpdate
		revoked bool
	}{
		{&skepv1.NetworkUpdate{Policies: []*skepv1.ServicePolicy{{ServiceId: "new"}}}, false},
		{
			&skepv1.NetworkUpdate{Policies: []*skepv1.ServicePolicy{{ServiceId: "new", Sources: []*skepv1.AllowedSource{source("a", "web")}}}}, true,
		},
		{&skepv1.NetworkUpdate{Networks: []*skepv1.OverlayNetwork{{Id: "b", Closed: true}}}, true},
		{&skepv1.NetworkUpdate{RemovedPolicies: []string{"new"}}, true},
		{&skepv1.NetworkUpdate{RemovedPolicies: []string{"new"}}, false},
	} {
		if p := s.Merge(c.u); p.Revoked != c.revoked {
			t.Errorf("%s: revoked is %v", fmt.Sprint(i), p.Revoked)
		}
	}
}
