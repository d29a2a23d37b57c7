package volumepeer

import (
	"cmp"
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/platform/volumecall"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// progressInterval is the shortest time between two reports of a round's progress.
const progressInterval = 100 * time.Millisecond

// Push serves the leader's call PUSH until the leader ends it. send is the sender's side of the copy, and peer the
// connection to the receiver.
func Push(
	ctx context.Context, leader *volumecall.Conn, peer grpc.ClientConnInterface, ticket string,
	send func(context.Context, *volumecall.Conn) error,
) error {
	var sending sync.WaitGroup
	defer sending.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	to, err := connect(ctx, peer, ticket)
	if err != nil {
		return err
	}
	ours, theirs := pipe()
	defer ours.fail(nil)
	sending.Go(func() { theirs.fail(cmp.Or(send(ctx, volumecall.New(theirs)), io.EOF)) })
	relay := &volumecall.Relay{From: volumecall.New(ours), To: to}
	for err = leader.Send(new(skepv1.VolumeReply)); err == nil; {
		call := new(skepv1.VolumeCall)
		err = leader.Receive(call)
		if errors.Is(err, io.EOF) {
			return nil
		} else if err == nil {
			err = round(ctx, leader, relay, call.GetRate())
		}
	}
	return err
}

// connect presents a ticket, and returns the connection that the receiver has accepted. It ends with ctx.
func connect(ctx context.Context, peer grpc.ClientConnInterface, ticket string) (*volumecall.Conn, error) {
	call, err := skepv1.NewVolumePeersClient(peer).Push(ctx)
	if err == nil {
		err = call.Send(&skepv1.VolumeFrame{Data: []byte(ticket)})
	}
	if err == nil || errors.Is(err, io.EOF) {
		_, err = call.Recv()
	}
	if err != nil {
		return nil, wire.FromStream(err)
	}
	return volumecall.New(&stream{frames: call}), nil
}

// round runs one round, and reports its progress and its end to the leader.
func round(ctx context.Context, leader *volumecall.Conn, relay *volumecall.Relay, rate uint64) error {
	reply, reported := new(skepv1.VolumeReply), time.Now()
	err := relay.Round(ctx, rate, func(bytes uint64) error {
		reply.Copied += bytes
		if time.Since(reported) < progressInterval {
			return nil
		}
		defer func() { reply.Copied, reported = 0, time.Now() }()
		return leader.Send(reply)
	})
	if err != nil {
		return err
	}
	reply.RoundEnded = true
	return leader.Send(reply)
}

// pipeEnd is one end of a connection in memory. Unlike [net.Pipe], it passes an error to the other end.
type pipeEnd struct {
	*io.PipeReader
	*io.PipeWriter
}

func pipe() (a, b pipeEnd) {
	a.PipeReader, b.PipeWriter = io.Pipe()
	b.PipeReader, a.PipeWriter = io.Pipe()
	return a, b
}

// fail makes the reads of the other end return an error, or [io.EOF] for nil, and closes the connection.
func (p pipeEnd) fail(err error) {
	_, _ = p.PipeWriter.CloseWithError(err), p.PipeReader.Close() // they always return nil
}

func (p pipeEnd) Close() error {
	p.fail(nil)
	return nil
}
