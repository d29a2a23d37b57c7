package wire

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// keyClone marks the session requests of a host that has been refused as a clone.
const keyClone = "skep-clone"

// CloneError refuses a session, because the node's identity belongs to the host at addr.
func CloneError(addr string) error {
	return status.Errorf(codes.AlreadyExists, "this host has the identity of the node at %s", addr)
}

// SaysClone reports whether the error of a session request is a CloneError.
func SaysClone(err error) bool { return status.Code(err) == codes.AlreadyExists }

// AsClone marks a session request, so that the leader reports the host and gives it no session.
func AsClone(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, keyClone, "true")
}

// CallerIsClone reports whether a request has the mark of AsClone.
func CallerIsClone(ctx context.Context) bool {
	return len(metadata.ValueFromIncomingContext(ctx, keyClone)) > 0
}
