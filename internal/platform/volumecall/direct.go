package volumecall

import (
	"context"
	"errors"

	"github.com/skep-dev/skep/api/skepv1"
)

// Direct is the leader's end of a copy whose data goes from node to node. It is used like a Relay.
type Direct struct{ from, to *Conn }

// OpenDirect connects the nodes of a transfer of one volume. addr is the receiver's cluster management address, and
// ticket is a random text. The connection ends with ctx.
func (dial Dialer) OpenDirect(ctx context.Context, t *skepv1.VolumeTransfer, addr, ticket string) (*Direct, error) {
	open := func(nodeID string, action skepv1.VolumeCall_Action, peer *skepv1.VolumePeer) (*Conn, error) {
		c, err := dial.Open(ctx, nodeID, &skepv1.VolumeCall{Action: action, Transfer: t, Peer: peer})
		if err != nil {
			return nil, err
		}
		if err := c.Receive(new(skepv1.VolumeReply)); err != nil {
			return nil, errors.Join(err, c.Close())
		}
		return c, nil
	}
	to, err := open(t.GetToNodeId(), skepv1.VolumeCall_AWAIT, &skepv1.VolumePeer{NodeId: t.GetFromNodeId(), Ticket: ticket})
	if err != nil {
		return nil, err
	}
	from, err := open(t.GetFromNodeId(), skepv1.VolumeCall_PUSH, &skepv1.VolumePeer{NodeId: t.GetToNodeId(), Addr: addr, Ticket: ticket})
	if err != nil {
		return nil, errors.Join(err, to.Close())
	}
	return &Direct{from, to}, nil
}

// Round is like [Relay.Round], but reports the progress at intervals.
func (d *Direct) Round(_ context.Context, bytesPerSecond uint64, progress func(bytes uint64) error) error {
	err := d.from.Send(&skepv1.VolumeCall{Action: skepv1.VolumeCall_PUSH, Rate: bytesPerSecond})
	for reply := new(skepv1.VolumeReply); err == nil && !reply.GetRoundEnded(); {
		err = d.from.Receive(reply)
		if err == nil && reply.GetCopied() > 0 {
			err = progress(reply.GetCopied())
		}
	}
	return err
}

// Close ends both calls, and with them the connection between the nodes.
func (d *Direct) Close() error { return errors.Join(d.from.Close(), d.to.Close()) }
