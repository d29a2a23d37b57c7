package wire

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/pki"
)

// keyPerson is the metadata key for the user on whose behalf a call is made. It is trusted only from managers.
const keyPerson = "skep-person-bin"

type personKey struct{}

// WithPerson returns a context whose calls to managers are made on behalf of the user p.
func WithPerson(ctx context.Context, p *skepv1.Person) context.Context {
	return context.WithValue(ctx, personKey{}, p)
}

// PersonOf returns the user on whose behalf the call in ctx was made, or nil for a node's own calls.
func PersonOf(ctx context.Context) *skepv1.Person {
	p, _ := ctx.Value(personKey{}).(*skepv1.Person)
	return p
}

// namePerson adds the user to the outgoing metadata, unless a forwarded call already has one.
func namePerson(ctx context.Context) context.Context {
	p := PersonOf(ctx)
	md, _ := metadata.FromOutgoingContext(ctx)
	if p == nil || len(md.Get(keyPerson)) > 0 {
		return ctx
	}
	data, err := proto.Marshal(p)
	if err != nil {
		data = nil // invalid UTF-8: send an empty user, which has no permissions
	}
	return metadata.AppendToOutgoingContext(ctx, keyPerson, string(data))
}

func namePersonUnary(ctx context.Context, name string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	return invoke(namePerson(ctx), name, req, reply, conn, opts...)
}

func namePersonStream(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, name string, open grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	return open(namePerson(ctx), desc, conn, name, opts...)
}

// forPerson adds the user in the incoming metadata to ctx, if the caller is a manager.
func forPerson(ctx context.Context, caller Identity) context.Context {
	data := metadata.ValueFromIncomingContext(ctx, keyPerson)
	if len(data) == 0 || !caller.Is(pki.ManagerRole) {
		return ctx
	}
	p := new(skepv1.Person)
	if proto.Unmarshal([]byte(data[0]), p) != nil {
		p = new(skepv1.Person)
	}
	return WithPerson(ctx, p)
}
