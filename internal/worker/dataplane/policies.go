package dataplane

import (
	"context"
	"net/netip"
	"strings"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// Refused returns the connections that network policies recently denied on this node, newest first.
func (d *Dataplane) Refused(ctx context.Context) ([]*skepv1.RefusedConnection, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.policies.Refused(d.want, func(addr netip.Addr) *skepv1.RefusedEnd {
		from := &skepv1.RefusedEnd{Address: addr.String()}
		for _, l := range d.state.Leases {
			if l.Addr == addr {
				from.Name, from.ServiceId = strings.TrimPrefix(l.Name, "/"), d.serviceOf(l)
			}
		}
		return from
	})
}

// refusedPackets returns the value of the metric for packets that policies dropped.
func (d *Dataplane) refusedPackets() float64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.policies == nil { // scraped while New is running
		return 0
	}
	return float64(d.policies.RefusedPackets())
}

// awaitPolicy waits until the managers have sent the policy of a container's service, if it has one.
func (d *Dataplane) awaitPolicy(ctx context.Context, req *runtime.SandboxRequest) error {
	if !req.Limited {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, announceTimeout)
	defer cancel()
	for {
		d.mu.Lock()
		_, connected := d.state.Leases[req.ContainerID] // its policy may have been removed since
		known, changed := connected || d.want.HasPolicy(req.Service), d.changed
		d.mu.Unlock()
		if known {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return model.Errorf(model.Unavailable, "this node has not yet received the network policy of service %s", req.Service)
		}
	}
}
