package wire

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/pki"
)

// keyPrincipal is the metadata key for the user on whose behalf a call is made. It is trusted only from managers.
const keyPrincipal = "skep-person-bin"

type principalKey struct{}

// WithPrincipal returns a context whose calls to managers are made on behalf of the user p.
func WithPrincipal(ctx context.Context, p *skepv1.Person) context.Context {
	return context.WithValue(ctx, principalKey{}, p)
}

// PrincipalOf returns the user on whose behalf the call in ctx was made, or nil for a node's own calls.
func PrincipalOf(ctx context.Context) *skepv1.Person {
	p, _ := ctx.Value(principalKey{}).(*skepv1.Person)
	return p
}

// sendPrincipal adds the user to the outgoing metadata, unless a forwarded call already has one.
func sendPrincipal(ctx context.Context) context.Context {
	p := PrincipalOf(ctx)
	md, _ := metadata.FromOutgoingContext(ctx)
	if p == nil || len(md.Get(keyPrincipal)) > 0 {
		return ctx
	}
	data, err := proto.Marshal(p)
	if err != nil {
		data = nil // invalid UTF-8: send an empty user, which has no permissions
	}
	return metadata.AppendToOutgoingContext(ctx, keyPrincipal, string(data))
}

func sendPrincipalUnary(
	ctx context.Context, name string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
) error {
	return invoke(sendPrincipal(ctx), name, req, reply, conn, opts...)
}

func sendPrincipalStream(
	ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, name string, open grpc.Streamer, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	return open(sendPrincipal(ctx), desc, conn, name, opts...)
}

// receivePrincipal adds the user in the incoming metadata to ctx, if the caller is a manager.
func receivePrincipal(ctx context.Context, caller Identity) context.Context {
	data := metadata.ValueFromIncomingContext(ctx, keyPrincipal)
	if len(data) == 0 || !caller.Is(pki.ManagerRole) {
		return ctx
	}
	p := new(skepv1.Person)
	if proto.Unmarshal([]byte(data[0]), p) != nil {
		p = new(skepv1.Person)
	}
	return WithPrincipal(ctx, p)
}
