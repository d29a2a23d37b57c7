package wire

import (
	"context"
	"errors"
	"io"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/internal/core/model"
)

// codeOf is the single mapping from error kinds to gRPC codes. Docker clients expect "update out of sequence" and
// lost-leader errors to have code Unknown, as in SwarmKit.
func codeOf(kind model.Kind) codes.Code {
	switch kind {
	case model.Invalid:
		return codes.InvalidArgument
	case model.Precondition:
		return codes.FailedPrecondition
	case model.NotFound:
		return codes.NotFound
	case model.Exists:
		return codes.AlreadyExists
	case model.Denied:
		return codes.PermissionDenied
	case model.Exhausted:
		return codes.ResourceExhausted
	case model.Unavailable:
		return codes.Unavailable
	case model.Unimplemented:
		return codes.Unimplemented
	case model.Conflict, model.Internal:
		return codes.Unknown
	default:
		return codes.Unknown
	}
}

// ToStatus converts err to a gRPC status error. It returns nil, [io.EOF] and status errors unchanged.
func ToStatus(err error) error {
	if err == nil || errors.Is(err, io.EOF) {
		return err
	}
	if _, ok := status.FromError(err); ok {
		return err
	}
	switch {
	case errors.Is(err, model.ErrNoLeader):
		return status.Error(codes.Unknown, model.ErrNoLeader.Text)
	case errors.Is(err, model.ErrSequence):
		return status.Error(codes.Unknown, model.ErrSequence.Text)
	case errors.Is(err, context.Canceled):
		return status.Error(codes.Canceled, err.Error())
	case errors.Is(err, context.DeadlineExceeded):
		return status.Error(codes.DeadlineExceeded, err.Error())
	default:
		return status.Error(codeOf(model.KindOf(err)), err.Error())
	}
}

// FromStatus converts a gRPC status error to a model.Error with the matching kind and the same text.
func FromStatus(err error) error {
	s, ok := status.FromError(err)
	if err == nil || !ok {
		return err
	}
	switch {
	case s.Message() == model.ErrNoLeader.Text:
		return model.ErrNoLeader
	case s.Message() == model.ErrSequence.Text:
		return model.ErrSequence
	}
	for kind := model.Internal; kind <= model.Unimplemented; kind++ {
		if kind != model.Internal && kind != model.Conflict && codeOf(kind) == s.Code() {
			return &model.Error{Kind: kind, Text: s.Message()}
		}
	}
	return &model.Error{Kind: model.Internal, Text: s.Message()}
}

// FromStream is FromStatus for a stream between nodes. A node that reconnects to the managers cancels its streams,
// which is a reason to try again.
func FromStream(err error) error {
	if s := status.Convert(err); s.Code() == codes.Canceled {
		return model.Errorf(model.Unavailable, "%s", s.Message())
	}
	return FromStatus(err)
}
