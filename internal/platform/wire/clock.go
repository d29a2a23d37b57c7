package wire

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

// clockHeader is the response header that carries a manager's time.
const clockHeader = "skep-time"

// SendClock adds the manager's time to the response headers, so that nodes can detect clock skew.
func SendClock(ctx context.Context, now time.Time) error {
	return grpc.SetHeader(ctx, metadata.Pairs(clockHeader, now.UTC().Format(time.RFC3339)))
}

// ClockIn returns the time in a response header, or zero if there is none, as with Docker managers.
func ClockIn(header metadata.MD) time.Time {
	for _, text := range header.Get(clockHeader) {
		if at, err := time.Parse(time.RFC3339, text); err == nil {
			return at
		}
	}
	return time.Time{}
}
