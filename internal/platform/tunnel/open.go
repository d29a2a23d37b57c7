package tunnel

import (
	"context"
	"errors"
	"io"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// Handler serves one tunnel on a node. ctx is canceled when the other end goes away. When the handler returns, the
// Conn is closed and the other end's reads return the handler's error, or [io.EOF] for nil.
type Handler func(ctx context.Context, c *Conn) error

// Open opens a tunnel from a manager to a handler of a node, over a connection that reaches the
// leader. The tunnel ends with ctx. Errors name the node: it is Unavailable if it has no
// connection to the managers, Unimplemented if it does not know tunnels or this handler.
func Open(ctx context.Context, conn grpc.ClientConnInterface, nodeID, handler string) (*Conn, error) {
	rpc := func(ctx context.Context) (frames, error) { return skepv1.NewTunnelsClient(conn).Open(ctx) }
	return open(ctx, rpc, &skepv1.TunnelFrame{NodeId: nodeID, Handler: handler}, nodeID+"/"+handler)
}

// open starts a stream with a frame that says where it goes, and waits for the confirmation.
func open(ctx context.Context, rpc func(context.Context) (frames, error), first *skepv1.TunnelFrame, where string) (*Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	stream, err := rpc(ctx)
	if err == nil {
		err = stream.Send(first)
	}
	if err == nil || errors.Is(err, io.EOF) {
		_, err = stream.Recv()
	}
	if err != nil {
		cancel()
		return nil, wire.FromStatus(err)
	}
	return newConn(stream, where, cancel), nil
}

// Accept serves the tunnel that order requests until it ends. A nil handler rejects it.
func Accept(ctx context.Context, conn grpc.ClientConnInterface, order *skepv1.TunnelOrder, serve Handler) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := skepv1.NewTunnelsClient(conn).Accept(ctx)
	if err != nil {
		return err
	}
	first := &skepv1.TunnelFrame{Id: order.GetId()}
	if serve == nil {
		s := status.Convert(wire.ToStatus(model.Errorf(model.Unimplemented, "its version of Skep does not serve %q", order.GetHandler())))
		first.Error, first.Code = s.Message(), uint32(s.Code())
	}
	if err := stream.Send(first); err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	c := newConn(stream, order.GetHandler(), cancel)
	c.accepted = true
	if serve == nil {
		c.part(nil)
	} else {
		work, stop := context.WithCancel(ctx)
		defer stop()
		go func() {
			<-c.over
			stop()
		}()
		reason := serve(work, c)
		if ctx.Err() != nil {
			c.breakOff()
		}
		c.part(reason)
	}
	<-c.over
	return nil
}
