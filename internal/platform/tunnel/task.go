package tunnel

import (
	"context"

	"google.golang.org/grpc"

	"github.com/skep-dev/skep/api/skepv1"
)

// OpenForTask opens a connection from a node to the leader's HTTP API, on behalf of one of the node's tasks. It ends with
// ctx.
func OpenForTask(ctx context.Context, conn grpc.ClientConnInterface, taskID string) (*Conn, error) {
	rpc := func(ctx context.Context) (frames, error) { return skepv1.NewTaskAPIClient(conn).Connect(ctx) }
	return open(ctx, rpc, &skepv1.TunnelFrame{Id: taskID}, "leader")
}

// ServeTask confirms a connection of OpenForTask, whose first frame the caller has read, and runs serve on it in a
// goroutine. It returns when serve closes the connection or ctx ends. The RPC must then return, which ends serve's reads
// and writes.
func ServeTask(ctx context.Context, stream skepv1.TaskAPI_ConnectServer, serve func(*Conn)) error {
	if err := stream.Send(new(skepv1.TunnelFrame)); err != nil {
		return err
	}
	open, closed := context.WithCancel(ctx)
	defer closed()
	go serve(newConn(served{stream, closed}, "task", closed))
	<-open.Done()
	return context.Cause(ctx)
}

// served is the server's end of a stream, which it closes by returning from the RPC.
type served struct {
	skepv1.TaskAPI_ConnectServer

	end func()
}

// CloseSend implements frames.
func (s served) CloseSend() error {
	s.end()
	return nil
}
