package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/vishvananda/netns"

	"github.com/skep-dev/skep/api/skepv1"
)

const (
	// networkRounds is the number of rounds, each of which measures every path. Many short rounds see more similar host
	// conditions than a few long ones.
	networkRounds = 21
	streamTime    = 150 * time.Millisecond
	requestTime   = 50 * time.Millisecond
	connectTime   = 100 * time.Millisecond

	// connectTurns is the number of turns in connections. Each has one batch per path.
	connectTurns = 300
	batchTime    = 10 * time.Millisecond
)

// netPath is a path from a client to a server. Its figures are reported as ratios to those of its baseline in the same
// round.
type netPath struct {
	name  string
	from  netns.NsHandle
	to    string
	plain string // empty for a baseline
	floor string // the same path with the least that it needs, without Skep; may be empty
	// stream and connect are the target ratios, and toFloor that of connections to the floor. Zero is no target.
	stream, connect, toFloor float64
	seen                     []figures
}

// figures are one measurement of a path.
type figures struct {
	stream   float64 // Gbit/s of one connection
	p50, p99 float64 // round-trip time of one byte, in µs
	connect  float64 // sequential connections with one reply each, per second
	setup    float64 // lower quartile of their duration in µs, which is less affected by other load
}

// network measures the data plane itself, without containers: clients and servers in this
// process, in namespaces that the data plane made for them.
func (b *bench) network(ctx context.Context) (err error) {
	l, err := newNetLab(filepath.Join(b.work, "net"))
	defer func() { err = errors.Join(err, l.close(context.WithoutCancel(ctx))) }()
	if err != nil {
		return err
	}
	paths, err := l.paths(ctx)
	if err != nil {
		return err
	}
	for range networkRounds {
		for _, w := range paths {
			f, err := w.measure(ctx)
			if err != nil {
				return fmt.Errorf("%s: %w", w.name, err)
			}
			w.seen = append(w.seen, f)
		}
	}
	byName := map[string]*netPath{}
	for _, w := range paths {
		byName[w.name] = w
	}
	for _, w := range paths {
		b.report(w, byName[w.plain])
		if floor := byName[w.floor]; floor != nil {
			ratios := make([]float64, len(w.seen))
			for i := range ratios {
				ratios[i] = w.seen[i].stream / floor.seen[i].stream
			}
			b.add(row{"traffic, " + w.name + ": stream, to the floor", quantile(ratios, 0.5), "x " + floor.name, spread(ratios), ""})
		}
	}
	return nil
}

// connections measures only new connections, over the selected paths and their baselines. All take turns of a few
// milliseconds on one CPU, so that other load affects them equally.
func (b *bench) connections(ctx context.Context) (err error) {
	l, err := newNetLab(filepath.Join(b.work, "net"))
	defer func() { err = errors.Join(err, l.close(context.WithoutCancel(ctx))) }()
	if err != nil {
		return err
	}
	all, err := l.paths(ctx)
	if err != nil {
		return err
	}
	wanted := map[string]bool{}
	for _, w := range all {
		if slices.ContainsFunc(strings.Split(b.paths, ";"), func(part string) bool { return strings.Contains(w.name, part) }) {
			wanted[w.name], wanted[w.plain], wanted[w.floor] = true, true, true
		}
	}
	paths := slices.DeleteFunc(all, func(w *netPath) bool { return !wanted[w.name] })
	if err := takeTurnsAlone(ctx, paths, connectTurns); err != nil {
		return err
	}
	byName := map[string]*netPath{}
	for _, w := range paths {
		byName[w.name] = w
	}
	for _, w := range paths {
		if plain := byName[w.plain]; plain != nil {
			b.compareConnecting("connections, "+w.name, w, plain, perCPU, atLeast(w.connect))
		}
		if floor := byName[w.floor]; floor != nil {
			b.compareConnecting("connections, "+w.name+", to the floor", w, floor, perCPU, atLeast(w.toFloor))
		}
	}
	return nil
}

// takeTurnsAlone is takeTurns on one CPU, with turns so short that other load affects all paths equally.
func takeTurnsAlone(ctx context.Context, paths []*netPath, turns int) (err error) {
	back, err := onOneCPU()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, back()) }()
	return takeTurns(ctx, paths, turns)
}

// takeTurns measures only new connections, over all paths in each turn.
func takeTurns(ctx context.Context, paths []*netPath, turns int) error {
	for turn := range turns {
		for i := range paths {
			w := paths[(turn+i)%len(paths)]
			err := inNS(w.from, func() error {
				rate, setup, err := w.connects(ctx, batchTime)
				w.seen = append(w.seen, figures{connect: rate, setup: setup})
				return err
			})
			if err != nil {
				return fmt.Errorf("%s: %w", w.name, err)
			}
		}
	}
	return nil
}

// perCPU is the connection rate derived from the duration of one connection; perSecond is the measured rate.
func perCPU(f figures) float64    { return 1 / f.setup }
func perSecond(f figures) float64 { return f.connect }

// compareConnecting adds a row with the ratio of the connection rates of two paths.
func (b *bench) compareConnecting(name string, w, plain *netPath, connections func(figures) float64, wanted string) {
	ratios := make([]float64, 0, len(w.seen))
	for i := range w.seen {
		ratios = append(ratios, connections(w.seen[i])/connections(plain.seen[i]))
	}
	half := len(ratios) / 2
	b.add(row{name, quantile(ratios, 0.5), "x " + plain.name, fmt.Sprintf("n=%d, middle half %.3g to %.3g; first half %.3f, second half %.3f",
		len(ratios), quantile(ratios, 0.25), quantile(ratios, 0.75), quantile(ratios[:half], 0.5), quantile(ratios[half:], 0.5)), wanted})
}

// atLeast formats a target ratio. Zero means no target.
func atLeast(ratio float64) string {
	if ratio == 0 {
		return ""
	}
	return fmt.Sprintf(">= %.2f", ratio)
}

// report adds the rows of a path.
func (b *bench) report(w, plain *netPath) {
	of := func(w *netPath, pick func(figures) float64) []float64 {
		var out []float64
		for _, f := range w.seen {
			out = append(out, pick(f))
		}
		return out
	}
	for _, m := range []struct {
		name, unit string
		wanted     float64
		pick       func(figures) float64
	}{
		{"stream", "Gbit/s", w.stream, func(f figures) float64 { return f.stream }},
		{"connections", "/s", w.connect, func(f figures) float64 { return f.connect }},
		{"connection p25", "µs", 0, func(f figures) float64 { return f.setup }},
		{"request p50", "µs", 0, func(f figures) float64 { return f.p50 }},
		{"request p99", "µs", 0, func(f figures) float64 { return f.p99 }},
	} {
		values := of(w, m.pick)
		if plain == nil {
			b.add(row{"traffic, " + w.name + ": " + m.name, quantile(values, 0.5), m.unit, spread(values), ""})
			continue
		}
		ratios := make([]float64, 0, len(values))
		for i, p := range of(plain, m.pick) {
			ratios = append(ratios, values[i]/p)
		}
		b.add(row{
			"traffic, " + w.name + ": " + m.name, quantile(ratios, 0.5), "x " + plain.name,
			fmt.Sprintf("%.4g %s; ratios %s", quantile(values, 0.5), m.unit, spread(ratios)), atLeast(m.wanted),
		})
	}
}

// paths creates two nodes with their tasks, and the same setup without Skep, and returns the paths between them. To
// compare another kind of network, add the network, two tasks on it, and a path with its baseline.
func (l *netLab) paths(ctx context.Context) ([]*netPath, error) {
	const veth, vxlan, host = "plain veth", "plain VXLAN", "plain host"
	const bareContainer, bareTracking = "bare entry node, server in a container", "bare containers on two hosts, with connection tracking"
	left, right, err := l.plainVeth()
	if err != nil {
		return nil, err
	}
	near, far, err := l.plainVXLAN(21)
	if err != nil {
		return nil, err
	}
	bridged, beyondBridges, err := l.bridgedVXLAN(71, false)
	if err != nil {
		return nil, err
	}
	tracked, beyondTracking, err := l.bridgedVXLAN(81, true)
	if err != nil {
		return nil, err
	}
	routed, _, behindRouter, err := l.bareRouter(41)
	if err != nil {
		return nil, err
	}
	led, behindEntry, err := l.bareEntry(51)
	if err != nil {
		return nil, err
	}
	ledFurther, behindBridge, err := l.bareEntry(61)
	if err == nil {
		behindBridge, err = l.contain(behindBridge, 1)
	}
	if err == nil {
		err = route(behindBridge, wireAddr(63).Addr(), vxlanAddr(0))
	}
	if err != nil {
		return nil, err
	}
	meshed, behindMesh, err := l.bareMesh(91)
	if err != nil {
		return nil, err
	}
	outside, err := l.host(30)
	if err != nil {
		return nil, err
	}
	var nodes []*netNode
	for i := range 2 {
		ns, err := l.host(i + 1)
		if err != nil {
			return nil, err
		}
		n, err := l.node(fmt.Sprint("node", i+1), ns, wireAddr(i+1).Addr())
		if err != nil {
			return nil, err
		}
		nodes = append(nodes, n)
	}
	a, z := nodes[0], nodes[1]
	published := func(id string, port uint32, source skepv1.MeshSource, vip string) *skepv1.BalancedService {
		s := &skepv1.BalancedService{
			Id: id, Name: id, Virtual: true, MeshSource: source, Ports: []*skepv1.MeshPort{{Protocol: 6, Target: 80, Published: port}},
		}
		if vip != "" {
			s.Vips = []*skepv1.VirtualAddress{{NetworkId: "front", Addr: vip}}
		}
		return s
	}
	const keep, masquerade = skepv1.MeshSource_MESH_SOURCE_KEEP, skepv1.MeshSource_MESH_SOURCE_MASQUERADE
	leg := func(n *netNode, addr string) *skepv1.OverlayEndpoint {
		e := n.endpoint("ingress", n.id, "", addr)
		e.Name = ""
		return e
	}
	u := &skepv1.NetworkUpdate{
		Complete: true, Version: 1,
		Networks: []*skepv1.OverlayNetwork{
			{
				Id: "ingress", Name: "ingress", Ingress: true,
				Subnets: []*skepv1.OverlaySubnet{{Subnet: "10.0.0.0/24", Gateway: "10.0.0.1", Vni: 4096}},
			},
			{Id: "front", Name: "front", Subnets: []*skepv1.OverlaySubnet{{Subnet: "10.0.1.0/24", Gateway: "10.0.1.1", Vni: 4097}}},
		},
		Services: []*skepv1.BalancedService{
			published("here", 8080, keep, "10.0.1.100/24"), published("there", 8081, keep, "10.0.1.101/24"),
			published("hidden", 8082, masquerade, ""),
		},
		Endpoints: []*skepv1.OverlayEndpoint{
			leg(a, "10.0.0.200/24"), leg(z, "10.0.0.201/24"),
			a.endpoint("front", "client", "", "10.0.1.2/24"), a.endpoint("front", "h", "here", "10.0.1.3/24"),
			z.endpoint("front", "t", "there", "10.0.1.4/24"),
			a.endpoint("ingress", "h", "here", "10.0.0.3/24"), z.endpoint("ingress", "t", "there", "10.0.0.4/24"),
			z.endpoint("ingress", "s", "hidden", "10.0.0.5/24"),
		},
	}
	for i, n := range nodes {
		u.Node = &skepv1.LocalNode{Id: n.id, DataAddr: n.addr.String(), IngressAddr: fmt.Sprintf("10.0.0.%d/24", 200+i)}
		if err := n.Apply(ctx, u); err != nil {
			return nil, err
		}
	}
	var client netns.NsHandle
	for _, c := range []struct {
		n                 *netNode
		id, network, addr string
	}{
		{a, "client", "front", "10.0.1.2/24"},
		{a, "h", "front", "10.0.1.3/24"},
		{z, "t", "front", "10.0.1.4/24"},
		{a, "h-edge", "ingress", "10.0.0.3/24"},
		{z, "t-edge", "ingress", "10.0.0.4/24"},
		{z, "s-edge", "ingress", "10.0.0.5/24"},
	} {
		ns, err := c.n.attach(ctx, c.id, c.network, c.addr)
		if err != nil {
			return nil, err
		}
		l.open = append(l.open, ns)
		if c.id == "client" {
			client = ns
			continue
		}
		if err := serveFigures(ctx, ns); err != nil {
			return nil, err
		}
	}
	for _, ns := range []netns.NsHandle{right, far, behindRouter, behindEntry, behindBridge, behindMesh, beyondBridges, beyondTracking, a.ns} {
		if err := serveFigures(ctx, ns); err != nil {
			return nil, err
		}
	}
	return []*netPath{
		{name: veth, from: left, to: "10.9.0.2:80"},
		{name: vxlan, from: near, to: "10.9.1.2:80"},
		{name: host, from: outside, to: "192.0.2.1:80"},
		{name: "task to task, one host", from: client, to: "10.0.1.3:80", plain: veth},
		{name: "service address, one host", from: client, to: "10.0.1.100:80", plain: "task to task, one host", stream: 0.95, connect: 0.8},
		{name: "task to task, two hosts", from: client, to: "10.0.1.4:80", plain: vxlan, stream: 0.9, floor: bareTracking},
		{name: "service address, two hosts", from: client, to: "10.0.1.101:80", plain: "task to task, two hosts", stream: 0.95, connect: 0.8},
		{name: "published port, task on the entry node", from: outside, to: "192.0.2.1:8080", plain: host},
		{name: "published port, task elsewhere", from: outside, to: "192.0.2.1:8081", plain: vxlan, floor: bareContainer, toFloor: 0.9},
		{name: "published port, task elsewhere, masqueraded", from: outside, to: "192.0.2.1:8082", plain: vxlan},
		{name: "bare router", from: routed, to: "10.9.1.2:80", plain: vxlan},
		{name: "bare entry node", from: led, to: "192.0.2.51:8080", plain: vxlan},
		{name: bareContainer, from: ledFurther, to: "192.0.2.61:8080", plain: vxlan},
		{name: "bare routing mesh", from: meshed, to: "192.0.2.91:8080", plain: vxlan, floor: bareContainer},
		{name: "bare containers on two hosts", from: bridged, to: "10.9.1.2:80", plain: vxlan},
		{name: bareTracking, from: tracked, to: "10.9.1.2:80", plain: vxlan},
	}, nil
}

// serveFigures serves port 80 in a namespace until ctx ends. The first byte of a connection selects the mode: s
// discards all data and replies with its size, e echoes.
func serveFigures(ctx context.Context, ns netns.NsHandle) error {
	var l net.Listener
	err := inNS(ns, func() (err error) {
		l, err = new(net.ListenConfig).Listen(ctx, "tcp4", ":80")
		return err
	})
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { _ = l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go answer(c)
		}
	}()
	return nil
}

func answer(c net.Conn) {
	defer c.Close()
	buf := make([]byte, 64) // a large one for each connection would cost more than the connection
	if _, err := io.ReadFull(c, buf[:1]); err != nil {
		return
	}
	swallow := buf[0] == 's'
	if swallow {
		buf = make([]byte, 256<<10)
	}
	sum := uint64(0)
	for {
		n, err := c.Read(buf)
		sum += uint64(n)
		switch {
		case err != nil && swallow:
			_, _ = c.Write(binary.BigEndian.AppendUint64(nil, sum))
			return
		case err != nil:
			return
		case swallow:
			continue
		}
		if _, err := c.Write(buf[:n]); err != nil {
			return
		}
	}
}

// measure takes all figures of a path once.
func (w *netPath) measure(ctx context.Context) (f figures, err error) {
	err = inNS(w.from, func() error {
		f.stream, err = w.streams(ctx)
		if err != nil {
			return err
		}
		f.p50, f.p99, err = w.requests(ctx)
		if err != nil {
			return err
		}
		f.connect, f.setup, err = w.connects(ctx, connectTime)
		return err
	})
	return f, err
}

func (w *netPath) dial(ctx context.Context, what string) (*net.TCPConn, error) {
	d := net.Dialer{Timeout: 5 * time.Second}
	c, err := d.DialContext(ctx, "tcp4", w.to)
	if err != nil {
		return nil, err
	}
	if err := c.SetDeadline(time.Now().Add(30 * time.Second)); err != nil {
		return nil, err
	}
	_, err = io.WriteString(c, what)
	tcp, _ := c.(*net.TCPConn)
	return tcp, err
}

func (w *netPath) streams(ctx context.Context) (float64, error) {
	c, err := w.dial(ctx, "s")
	if err != nil {
		return 0, err
	}
	defer c.Close()
	buf := make([]byte, 256<<10)
	begin := time.Now()
	for time.Since(begin) < streamTime {
		if _, err := c.Write(buf); err != nil {
			return 0, err
		}
	}
	if err := c.CloseWrite(); err != nil {
		return 0, err
	}
	var sum [8]byte
	if _, err := io.ReadFull(c, sum[:]); err != nil {
		return 0, err
	}
	return float64(binary.BigEndian.Uint64(sum[:])) * 8 / time.Since(begin).Seconds() / 1e9, nil
}

func (w *netPath) requests(ctx context.Context) (p50, p99 float64, err error) {
	c, err := w.dial(ctx, "e")
	if err != nil {
		return 0, 0, err
	}
	defer c.Close()
	var took []float64
	one := []byte{1}
	for begin := time.Now(); time.Since(begin) < requestTime; {
		sent := time.Now()
		if _, err := c.Write(one); err != nil {
			return 0, 0, err
		}
		if _, err := io.ReadFull(c, one); err != nil {
			return 0, 0, err
		}
		took = append(took, float64(time.Since(sent).Nanoseconds())/1e3)
	}
	return quantile(took, 0.5), quantile(took, 0.99), nil
}

func (w *netPath) connects(ctx context.Context, d time.Duration) (rate, setup float64, err error) {
	var took []float64
	begin := time.Now()
	for time.Since(begin) < d {
		from := time.Now()
		c, err := w.dial(ctx, "ex")
		if err != nil {
			return 0, 0, err
		}
		if _, err := io.ReadFull(c, make([]byte, 1)); err != nil {
			return 0, 0, err
		}
		_ = c.SetLinger(0) // avoids TIME_WAIT
		_ = c.Close()
		took = append(took, float64(time.Since(from).Nanoseconds())/1e3)
	}
	return float64(len(took)) / time.Since(begin).Seconds(), quantile(took, 0.25), nil
}
