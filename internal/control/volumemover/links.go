package volumemover

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/platform/volumecall"
)

// link connects the two copies of one volume: directly, or through the leader.
type link interface {
	Round(ctx context.Context, bytesPerSecond uint64, progress func(bytes uint64) error) error
	Close() error
}

// round copies what has changed in each volume, at no more than a rate in bytes per second unless that is zero.
func (r *run) round(ctx context.Context, rate uint64) (total uint64, _ error) {
	for i, v := range r.t.GetVolumes() {
		if i == len(r.links) {
			l, err := r.connect(ctx, v)
			if err != nil {
				return 0, err
			}
			r.links = append(r.links, l)
		}
		err := r.links[i].Round(ctx, rate, func(bytes uint64) error {
			total += bytes
			r.reached(bytes)
			return nil
		})
		if _, direct := r.links[i].(*volumecall.Direct); direct && volumecall.Transient(err) {
			r.fallBack(ctx, err) // a path can also fail after its handshake
		}
		if err != nil {
			return 0, fmt.Errorf("copy volume %s from node %s to node %s: %w", v.GetName(), r.t.GetFrom(), r.t.GetTo(), err)
		}
	}
	return total, nil
}

// connect opens a direct link if the nodes can reach each other, and otherwise a relay.
func (r *run) connect(ctx context.Context, v *skepv1.TransferredVolume) (link, error) {
	one := proto.CloneOf(r.t)
	one.Volumes = []*skepv1.TransferredVolume{v}
	addr := imagespec.PeerAddr(r.cfg.State.View().Node(r.t.GetToNodeId()))
	if addr != "" && !r.note(r.t.GetId(), func(*progress) {}).relayed {
		ticket, err := model.NewID(r.cfg.Random)
		if err != nil {
			return nil, err
		}
		direct, err := r.cfg.Dial.OpenDirect(ctx, one, addr, ticket)
		if err == nil {
			return direct, nil
		}
		r.fallBack(ctx, err)
	}
	from, err := r.cfg.Dial.Open(ctx, r.t.GetFromNodeId(), &skepv1.VolumeCall{Action: skepv1.VolumeCall_SEND, Transfer: one})
	if err != nil {
		return nil, err
	}
	to, err := r.cfg.Dial.Open(ctx, r.t.GetToNodeId(), &skepv1.VolumeCall{Action: skepv1.VolumeCall_RECEIVE, Transfer: one})
	if err != nil {
		return nil, errors.Join(err, from.Close())
	}
	return &volumecall.Relay{From: from, To: to}, nil
}

// fallBack makes this leader relay the rest of the transfer.
func (r *run) fallBack(ctx context.Context, cause error) {
	if ctx.Err() != nil {
		return
	}
	r.note(r.t.GetId(), func(p *progress) { p.relayed = true })
	r.cfg.Log.Info("copying volumes through the leader, because the direct connection between the nodes failed",
		slog.String("transfer_id", r.t.GetId()), slog.Any("error", cause))
}

func (r *run) disconnect() {
	for _, l := range r.links {
		_ = l.Close() // every complete round has been confirmed
	}
	r.links = nil
}
