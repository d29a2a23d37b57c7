package dataplane

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/worker/dataplane/policy"
)

// mostRefused bounds what Refused returns.
const mostRefused = 200

// Refused returns the connections that network policies recently denied on this node, newest first.
func (d *Dataplane) Refused(ctx context.Context) ([]*skepv1.RefusedConnection, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	var out []*skepv1.RefusedConnection
	var errs []error
	for f, g := range d.guarded {
		if g.rules.Rules == nil {
			continue
		}
		list, err := policy.Refused(f.NS, policy.Table(f.Routed))
		errs = append(errs, err)
		for _, r := range list {
			at := slices.IndexFunc(g.ports, func(p policy.Port) bool { return p.Link == r.Link })
			if at < 0 {
				continue // the container is gone
			}
			p := g.ports[at]
			out = append(out, &skepv1.RefusedConnection{
				NetworkId: p.Network, From: d.want.End(p.Network, r.From), To: d.want.End(p.Network, r.To), Protocol: uint32(r.Protocol), Port: uint32(r.Port),
				Packets: r.Packets, Last: timestamppb.New(now.Add(-r.Ago)),
			})
		}
	}
	outside, err := d.refusedOutside(now)
	out, errs = append(out, outside...), append(errs, err)
	slices.SortFunc(out, func(a, b *skepv1.RefusedConnection) int {
		return cmp.Or(b.GetLast().AsTime().Compare(a.GetLast().AsTime()), cmp.Compare(a.GetTo().GetAddress(), b.GetTo().GetAddress()), cmp.Compare(a.GetPort(), b.GetPort()))
	})
	return out[:min(len(out), mostRefused)], errors.Join(errs...)
}

// refusedPackets counts what policies refused since the rules were made.
func (d *Dataplane) refusedPackets() float64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	total := uint64(0)
	for f, g := range d.guarded {
		if g.rules.Rules == nil {
			continue
		}
		if n, err := policy.Count(f.NS, policy.Table(f.Routed)); err == nil { // otherwise the next check reports the problem
			total += n
		}
	}
	if d.outward.packets.Rules != nil {
		if n, err := policy.Count(d.hostNS, d.outward.packets.Rules.Table); err == nil {
			total += n
		}
	}
	return float64(total)
}

// refusedOutside returns the egress connections that policies denied. Callers hold mu.
func (d *Dataplane) refusedOutside(now time.Time) ([]*skepv1.RefusedConnection, error) {
	if d.outward.packets.Rules == nil {
		return nil, nil
	}
	list, err := policy.Refused(d.hostNS, d.outward.packets.Rules.Table)
	out := make([]*skepv1.RefusedConnection, 0, len(list))
	for _, r := range list {
		from := &skepv1.RefusedEnd{Address: r.From.String()}
		for _, id := range sortedKeys(d.state.Leases) {
			if l := d.state.Leases[id]; l.Addr == r.From {
				from.Name, from.ServiceId = strings.TrimPrefix(l.Name, "/"), d.serviceOf(l)
			}
		}
		out = append(out, &skepv1.RefusedConnection{
			From: from, To: &skepv1.RefusedEnd{Address: r.To.String()}, Protocol: uint32(r.Protocol), Port: uint32(r.Port), Packets: r.Packets, Last: timestamppb.New(now.Add(-r.Ago)),
		})
	}
	return out, err
}
