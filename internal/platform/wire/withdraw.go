package wire

import (
	"context"

	"google.golang.org/grpc/metadata"
)

// keyWithdraw marks the call of Presence.Leave by a node whose join has failed.
const keyWithdraw = "skep-withdraw"

// AsWithdrawal marks a call of Presence.Leave, so that the leader removes the caller if it has never had a session.
func AsWithdrawal(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, keyWithdraw, "true")
}

// CallerWithdraws reports whether a request has the mark of AsWithdrawal.
func CallerWithdraws(ctx context.Context) bool {
	return len(metadata.ValueFromIncomingContext(ctx, keyWithdraw)) > 0
}
