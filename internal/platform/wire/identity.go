package wire

import (
	"context"
	"crypto/x509"
	"net/netip"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/internal/core/access/pki"
)

// Metadata keys that carry the original caller of a forwarded call. They are sent even for callers without a
// certificate; otherwise the leader would mistake the forwarder for the caller.
const (
	keyForwarded = "forwarded_cert"
	keyCN        = "forwarded_cert_cn"
	keyOrg       = "forwarded_cert_org"
	keyOU        = "forwarded_cert_ou"
	keyAddr      = "remote_addr"
	keyRedirect  = "redirect"
	// keySkep marks every unary call from a Skep node. It grants no access to secrets: managers use it to reject early
	// what another engine cannot do.
	keySkep = "skep-node"
	// keyPrepared marks the certificate request of a node that has called Encryption.PrepareJoin.
	keyPrepared = "skep-prepared"
)

// markSkep marks this node's own calls as coming from Skep. Forwarded calls keep the original caller's metadata.
func markSkep(
	ctx context.Context, name string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
) error {
	if md, _ := metadata.FromOutgoingContext(ctx); len(md.Get(keyForwarded)) == 0 {
		ctx = metadata.AppendToOutgoingContext(ctx, keySkep, "true")
	}
	return invoke(ctx, name, req, reply, conn, opts...)
}

func claimsSkep(ctx context.Context) bool {
	return len(metadata.ValueFromIncomingContext(ctx, keySkep)) > 0
}

// AsPreparedJoin returns a context for the certificate request that follows Encryption.PrepareJoin.
func AsPreparedJoin(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, keyPrepared, "true")
}

// IsPreparedJoin reports whether the caller has used AsPreparedJoin.
func IsPreparedJoin(ctx context.Context) bool {
	return len(metadata.ValueFromIncomingContext(ctx, keyPrepared)) > 0
}

// Identity identifies the caller of an RPC. The zero value is a caller without a certificate.
type Identity struct {
	NodeID    string
	ClusterID string
	// OUs are the organizational units of the certificate, one of them the role.
	OUs []string
	// Addr is the caller's ip:port.
	Addr string
	// Forwarder is the manager that forwarded the call, or "".
	Forwarder string
	// Skep is set if the caller declares itself a Skep node. Docker Engine does not.
	Skep bool
}

// Anonymous reports whether the caller presented no certificate.
func (i Identity) Anonymous() bool { return i.NodeID == "" && len(i.OUs) == 0 }

// IP returns the caller's IP address; zero for a local call.
func (i Identity) IP() netip.Addr {
	at, _ := netip.ParseAddrPort(i.Addr)
	return at.Addr().Unmap()
}

// Is reports whether the caller has a role.
func (i Identity) Is(role string) bool { return slices.Contains(i.OUs, role) }

type identityKey struct{}

// WithIdentity returns a context in which Caller finds an identity.
func WithIdentity(ctx context.Context, id Identity) context.Context {
	return context.WithValue(ctx, identityKey{}, id)
}

// Caller returns the authorized caller of the RPC that ctx belongs to.
func Caller(ctx context.Context) (Identity, bool) {
	id, ok := ctx.Value(identityKey{}).(Identity)
	return id, ok
}

// CallerNode is Caller in the form that services take: the node and its address.
func CallerNode(ctx context.Context) (nodeID, addr string, err error) {
	id, ok := Caller(ctx)
	if !ok || id.NodeID == "" {
		return "", "", status.Error(codes.PermissionDenied, "Permission denied: unauthorized peer role: rpc caller has no certificate")
	}
	return id.NodeID, id.Addr, nil
}

// CallerForwarder returns the manager that forwarded a call, "" for a direct one.
func CallerForwarder(ctx context.Context) string {
	id, _ := Caller(ctx)
	return id.Forwarder
}

// peerIdentity reads the direct peer of a connection.
func peerIdentity(ctx context.Context) Identity {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return Identity{Skep: claimsSkep(ctx)}
	}
	id := certified(p.AuthInfo)
	id.Skep = claimsSkep(ctx)
	if p.Addr != nil {
		id.Addr = p.Addr.String()
	}
	return id
}

// CallerCertificate returns the verified certificate of a call's direct peer, or nil.
func CallerCertificate(ctx context.Context) *x509.Certificate {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return nil
	}
	info, ok := p.AuthInfo.(credentials.TLSInfo)
	if !ok || len(info.State.VerifiedChains) == 0 {
		return nil
	}
	return info.State.VerifiedChains[0][0]
}

// certified returns the identity in the peer's verified certificate.
func certified(auth credentials.AuthInfo) (id Identity) {
	info, ok := auth.(credentials.TLSInfo)
	if !ok || len(info.State.VerifiedChains) == 0 {
		return id
	}
	subject := info.State.VerifiedChains[0][0].Subject
	id.NodeID, id.OUs = subject.CommonName, subject.OrganizationalUnit
	if len(subject.Organization) > 0 {
		id.ClusterID = subject.Organization[0]
	}
	return id
}

// forwardedIdentity returns the original caller of a forwarded call. ok is false if the call was not forwarded.
func forwardedIdentity(ctx context.Context, forwarder Identity) (id Identity, ok bool) {
	if v := metadata.ValueFromIncomingContext(ctx, keyForwarded); len(v) != 1 || v[0] != "true" {
		return Identity{}, false
	}
	md, _ := metadata.FromIncomingContext(ctx)
	first := func(key string) string {
		if v := md.Get(key); len(v) > 0 {
			return v[0]
		}
		return ""
	}
	return Identity{
		NodeID: first(keyCN), ClusterID: first(keyOrg), OUs: md.Get(keyOU),
		Addr: first(keyAddr), Forwarder: forwarder.NodeID, Skep: claimsSkep(ctx),
	}, true
}

// forwardContext returns a context for the call to the leader that carries the caller's
// metadata and identity.
func forwardContext(ctx context.Context, caller Identity) context.Context {
	md, _ := metadata.FromIncomingContext(ctx)
	md = md.Copy()
	for _, key := range []string{keyForwarded, keyCN, keyOrg, keyOU, keyAddr, keyRedirect} {
		md.Delete(key)
	}
	md.Set(keyForwarded, "true")
	md.Set(keyCN, caller.NodeID)
	md.Set(keyOrg, caller.ClusterID)
	if len(caller.OUs) > 0 {
		md.Set(keyOU, caller.OUs...)
	}
	md.Set(keyAddr, caller.Addr)
	md.Set(keyRedirect, caller.Addr)
	return metadata.NewOutgoingContext(ctx, md)
}

// authorizeForwarder reports whether the direct peer may forward calls on behalf of others.
func authorizeForwarder(forwarder Identity, clusterID string) bool {
	return forwarder.Is(pki.ManagerRole) && forwarder.ClusterID == clusterID
}
