package containerd

import (
	"context"
	"path"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/internal/core/model"
)

const (
	// outage is how long a call waits for a containerd that is being started again.
	outage = 15 * time.Second
	// stepTimeout is the timeout of a mutating containerd call, which ignores context cancellation.
	stepTimeout = 2 * time.Minute
)

// dialOptions give calls to containerd two properties that the rest of this package relies on: when a
// call returns, its change is done or refused, and while containerd restarts, calls wait.
func dialOptions() []grpc.DialOption {
	const window = 4 << 20 // without a fixed one, gRPC measures the connection by a ping after each answer
	return []grpc.DialOption{
		grpc.WithChainUnaryInterceptor(unaryCall), grpc.WithChainStreamInterceptor(streamCall),
		grpc.WithStaticStreamWindowSize(window), grpc.WithStaticConnWindowSize(window),
	}
}

// changes reports whether a method is mutating. containerd and shims complete such a request even if the client
// cancels it, and the client could not clean up, because the object does not exist yet. These calls therefore
// ignore context cancellation, and the caller's next call fails instead.
func changes(method string) bool {
	switch path.Base(method) {
	case "Prepare", "View", "Commit", "Remove", "Create", "Start", "Delete", "DeleteProcess", "Exec", "Kill", "Pause", "Resume",
		"Stop", "Shutdown", "Update":
		return true
	}
	return false
}

func unaryCall(
	ctx context.Context, method string, req, reply any, cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
) error {
	return retryOutage(ctx, cc, func() (retry bool, err error) {
		var server peer.Peer // stays empty unless the call gets a connection
		call := ctx
		if changes(method) {
			var cancel context.CancelFunc
			call, cancel = context.WithTimeout(context.WithoutCancel(ctx), stepTimeout)
			defer cancel()
		}
		err = invoke(call, method, req, reply, cc, append(opts, grpc.Peer(&server))...)
		switch {
		case status.Code(err) == codes.Unavailable && server.Addr == nil: // it was never sent
			return true, err
		case lost(err) && changes(method): // a retry could apply it twice
			return false, status.Errorf(codes.Unavailable, "%s: %v", restarted, err)
		}
		return lost(err), err
	})
}

// restarted is the error text for a mutating call that containerd did not answer before it exited.
const restarted = "containerd exited during the call and is restarting"

// answer records the metrics of a user-requested operation. If it failed only because containerd exited, the error
// is marked as retryable.
func (e *Engine) answer(operation string, begin time.Time, err *error) {
	if *err != nil && strings.Contains((*err).Error(), restarted) {
		*err = model.Wrap(model.Unavailable, *err, "try again")
	}
	e.metrics.observe(operation, begin, *err)
}

func streamCall(
	ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption,
) (stream grpc.ClientStream, err error) {
	err = retryOutage(ctx, cc, func() (bool, error) {
		stream, err = open(ctx, desc, cc, method, opts...)
		return status.Code(err) == codes.Unavailable, err // opening a stream does not wait for a response
	})
	return stream, err
}

// lost reports whether containerd exited after a call was sent, before it responded.
func lost(err error) bool {
	if status.Code(err) != codes.Unavailable { // which is also the answer about a shim that is gone
		return false
	}
	return strings.Contains(err.Error(), "error reading from server") || strings.Contains(err.Error(), "transport is closing")
}

// retryOutage repeats a call while it asks for that, until the outage timeout expires.
func retryOutage(ctx context.Context, cc *grpc.ClientConn, call func() (retry bool, err error)) error {
	end := time.NewTimer(outage)
	defer end.Stop()
	for {
		if err := ctx.Err(); err != nil {
			return status.FromContextError(err).Err()
		}
		retry, err := call()
		if !retry {
			return err
		}
		select {
		case <-time.After(50 * time.Millisecond):
			cc.ResetConnectBackoff()
		case <-ctx.Done():
		case <-end.C:
			return status.Errorf(codes.Unavailable, "%s, for %v by now: %v", restarted, outage, err)
		}
	}
}
