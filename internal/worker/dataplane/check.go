package dataplane

import (
	"context"
	"log/slog"
	"slices"

	skepv1 "github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/network/netplan"
	"github.com/skep-dev/skep/internal/worker/dataplane/kernel"
)

// Repairs returns the number of differences found and repaired since the process started.
func (d *Dataplane) Repairs() uint64 { return d.metrics.repairs.total.Load() }

// Digest returns netplan.Digest of what this node knows of the swarm's networks.
func (d *Dataplane) Digest() []byte {
	d.mu.Lock()
	defer d.mu.Unlock()
	return netplan.Digest(withoutBridges(d.want.Snapshot()))
}

// Examine compares the kernel with the desired state, repairs it, and returns each difference. The error reports what
// could not be compared or repaired.
func (d *Dataplane) Examine(ctx context.Context) ([]*skepv1.NetworkDifference, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	first := &kernel.Report{}
	err := d.converge(first)
	if len(first.Found) == 0 && err == nil {
		return nil, nil
	}
	// A repair can reveal more differences, such as the forwarding entries of a network whose bridge was missing.
	repair := &kernel.Report{Repair: true, Count: d.metrics.repairs.count}
	err = d.converge(repair)
	d.broken = err != nil
	left := &kernel.Report{}
	if err == nil {
		err = d.converge(left)
	}
	all := append(first.Details, repair.Details...)
	var out []*skepv1.NetworkDifference
	seen := map[string]bool{}
	for _, x := range all {
		if seen[x.GetText()] {
			continue
		}
		seen[x.GetText()] = true
		x.Mended = err == nil && !slices.Contains(left.Found, x.GetText())
		out = append(out, x)
		d.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "network differed from the plan", slog.String("difference", x.GetText()))
	}
	return out, err
}
