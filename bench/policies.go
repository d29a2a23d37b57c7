package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
)

const (
	policyServices = 1000
	// policyTurns is the number of turns in each half of a measurement. Then the two networks swap roles.
	policyTurns = 400
)

// policies measures the cost of network policies for a new connection. It compares a closed network of 1,000 services,
// each with rules, with the same network left open between two other nodes.
func (b *bench) policies(ctx context.Context) error {
	byCPU := connecting{"connections by CPU time", "", takeTurnsAlone, policyTurns / 2, perCPU}
	return errors.Join(
		b.policiesBy(ctx, "policies", false, connecting{"connections per second", ">= 0.97", takeTurns, policyTurns, perSecond}, byCPU),
		b.policiesBy(ctx, "policies without the fast path", true, byCPU))
}

// connecting is one method of measuring new connections.
type connecting struct {
	says, wanted string
	measure      func(ctx context.Context, paths []*netPath, turns int) error
	turns        int
	pick         func(figures) float64
}

func (b *bench) policiesBy(ctx context.Context, name string, noFastPath bool, manners ...connecting) (err error) {
	var wide *skepv1.OverlayNetwork
	var labs [2]*netLab
	var paths []*netPath
	version := uint64(1)
	for i := range labs {
		l, err2 := newNetLab(filepath.Join(b.work, fmt.Sprint("pol", noFastPath, i)))
		defer func() { err = errors.Join(err, l.close(context.WithoutCancel(ctx))) }()
		if err2 != nil {
			return err2
		}
		l.noFastPath = noFastPath
		var some []*netPath
		wide, some, err = l.policedPaths(ctx)
		if err != nil {
			return err
		}
		labs[i], paths = l, append(paths, some...)
	}
	for _, m := range manners {
		n := len(paths) / 2 // of each lab
		closed, open := make([]netPath, n), make([]netPath, n)
		for half := range 2 {
			for i, l := range labs {
				version++
				if err := l.closeNetwork(ctx, wide, i == half, version); err != nil {
					return err
				}
			}
			if err := m.measure(ctx, paths, m.turns); err != nil {
				return err
			}
			for i := range n {
				closed[i].seen = append(closed[i].seen, paths[half*n+i].seen...)
				open[i].seen = append(open[i].seen, paths[(1-half)*n+i].seen...)
			}
			for _, w := range paths {
				w.seen = nil
			}
		}
		for i := range n {
			open[i].name = "without policies"
			b.compareConnecting(name+", "+paths[i].name+": "+m.says, &closed[i], &open[i], m.pick, m.wanted)
		}
	}
	return nil
}

// policedPaths creates two nodes and a closed network with many services, and returns the paths from one task to tasks
// on the same node and on the other. All services may reach those tasks.
func (l *netLab) policedPaths(ctx context.Context) (*skepv1.OverlayNetwork, []*netPath, error) {
	for i := range 2 {
		ns, err := l.host(i + 1)
		if err != nil {
			return nil, nil, err
		}
		if _, err := l.node(fmt.Sprint("node", i+1), ns, wireAddr(i+1).Addr()); err != nil {
			return nil, nil, err
		}
	}
	a, z := l.nodes[0], l.nodes[1]
	wide := &skepv1.OverlayNetwork{
		Id: "wide", Name: "wide", Closed: true, Subnets: []*skepv1.OverlaySubnet{{Subnet: "10.1.0.0/16", Gateway: "10.1.0.1", Vni: 4101}},
	}
	u := &skepv1.NetworkUpdate{
		Complete: true, Version: 1, Networks: []*skepv1.OverlayNetwork{wide},
		Endpoints: []*skepv1.OverlayEndpoint{
			a.endpoint("wide", "client", "client", "10.1.0.2/16"), a.endpoint("wide", "near", "near", "10.1.0.3/16"),
			z.endpoint("wide", "far", "far", "10.1.0.4/16"),
		},
	}
	from := func(service string) *skepv1.AllowedSource {
		return &skepv1.AllowedSource{NetworkId: "wide", ServiceId: service, Ports: []*skepv1.AllowedPort{{Protocol: unix.IPPROTO_TCP, From: 80}}}
	}
	everyone := []*skepv1.AllowedSource{from("client")}
	for i := range policyServices {
		name := fmt.Sprint("service", i)
		e := z.endpoint("wide", name, name, fmt.Sprintf("10.1.%d.%d/16", i/250+1, i%250+1))
		e.NodeId, e.NodeAddr = "elsewhere", wireAddr(99).Addr().String()
		u.Endpoints = append(u.Endpoints, e)
		u.Policies = append(u.Policies, &skepv1.ServicePolicy{ServiceId: name, Sources: everyone[i:]})
		everyone = append(everyone, from(name))
	}
	u.Policies = append(u.Policies, &skepv1.ServicePolicy{ServiceId: "near", Sources: everyone},
		&skepv1.ServicePolicy{ServiceId: "far", Sources: everyone})
	for _, n := range l.nodes {
		u.Node = &skepv1.LocalNode{Id: n.id, DataAddr: n.addr.String()}
		if err := n.Apply(ctx, u); err != nil {
			return nil, nil, err
		}
	}
	client, err := a.attach(ctx, "client", "wide", "10.1.0.2/16")
	if err != nil {
		return nil, nil, err
	}
	l.open = append(l.open, client)
	paths := []*netPath{{name: "one host", from: client, to: "10.1.0.3:80"}, {name: "two hosts", from: client, to: "10.1.0.4:80"}}
	for i, task := range []string{"near", "far"} {
		ns, err := l.nodes[i].attach(ctx, task, "wide", fmt.Sprintf("10.1.0.%d/16", 3+i))
		if err != nil {
			return nil, nil, err
		}
		l.open = append(l.open, ns)
		if err := serveFigures(ctx, ns); err != nil {
			return nil, nil, err
		}
	}
	return wide, paths, nil
}

// closeNetwork closes or opens a network at all nodes.
func (l *netLab) closeNetwork(ctx context.Context, n *skepv1.OverlayNetwork, closed bool, version uint64) error {
	next := proto.CloneOf(n)
	next.Closed = closed
	var errs []error
	for _, node := range l.nodes {
		errs = append(errs, node.Apply(ctx, &skepv1.NetworkUpdate{Version: version, Networks: []*skepv1.OverlayNetwork{next}}))
	}
	return errors.Join(errs...)
}
