package wire

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/pki"
)

// Guard authorizes every call to a server and forwards leader-only calls to the leader.
type Guard struct {
	// Credentials identify the swarm that callers must belong to.
	Credentials *Credentials
	// Removed reports whether a node was removed from the swarm, which revokes its certificate.
	Removed func(nodeID string) bool
	// Role returns a node's current role as a certificate organizational unit, or "" if this manager does not know the
	// node. A demoted node that still presents a manager certificate is treated as a worker. If Role is nil, the
	// certificate's role is trusted.
	Role func(nodeID string) string
	// Conns tracks open connections; it may be nil.
	Conns *Conns
	// Leading reports whether this manager leads.
	Leading func() bool
	// Leader connects to the leader, or fails with model.ErrNoLeader. The connection is nil
	// when this manager leads by then.
	Leader func(ctx context.Context) (grpc.ClientConnInterface, error)
	// Refused, if not nil, is called for every refused call with the identity in the peer's certificate.
	Refused func(caller Identity, method string, err error)
	// Users authorizes calls made on behalf of a user (see PrincipalOf); nil allows all. It runs on the manager that
	// serves the call.
	Users func(ctx context.Context, method string, rule *skepv1.Access) error
	// Local attributes every call to this node, except calls forwarded for others. It is for in-process listeners.
	Local bool
}

// method is the guard's metadata for one RPC method.
type method struct {
	rule       *skepv1.Access
	leaderOnly bool
	// raft marks raft transport methods, which check membership themselves: a removed member must be able to learn of
	// its removal, whatever its current role.
	raft bool
	desc protoreflect.MethodDescriptor
}

// methods reads the rules of all linked-in methods of our packages, by their full path.
func methods() map[string]method {
	raftMethods := []protoreflect.FullName{"docker.swarmkit.v1.Raft.ProcessRaftMessage", "docker.swarmkit.v1.Raft.StreamRaftMessage"}
	out := make(map[string]method)
	protoregistry.GlobalFiles.RangeFiles(func(f protoreflect.FileDescriptor) bool {
		if f.Package() != api.File_docker_swarmkit_v1_types_proto.Package() && f.Package() != skepv1.File_skep_v1_access_proto.Package() {
			return true
		}
		for i := range f.Services().Len() {
			s := f.Services().Get(i)
			for j := range s.Methods().Len() {
				m := s.Methods().Get(j)
				rule, _ := proto.GetExtension(m.Options(), skepv1.E_Access).(*skepv1.Access)
				out["/"+string(s.FullName())+"/"+string(m.Name())] = method{
					rule: rule, leaderOnly: !rule.GetAnyManager(), desc: m,
					raft: slices.Contains(raftMethods, m.FullName()),
				}
			}
		}
		return true
	})
	return out
}

// now returns id with its current role: a demoted manager becomes a worker.
func (g *Guard) now(id Identity) Identity {
	if g.Role != nil && id.Is(pki.ManagerRole) && g.Role(id.NodeID) == pki.WorkerRole {
		id.OUs = []string{pki.WorkerRole}
	}
	return id
}

func denied(format string, args ...any) error {
	return status.Errorf(codes.PermissionDenied, "Permission denied: "+format, args...)
}

// authorize checks one call against the method's access rule and returns the caller.
func (g *Guard) authorize(ctx context.Context, m method, known bool) (Identity, error) {
	if !known || m.rule == nil || (len(m.rule.GetRoles()) == 0 && !m.rule.GetAnyone()) {
		return Identity{}, denied("the method declares no access rule")
	}
	clusterID := g.Credentials.ClusterID()
	direct := peerIdentity(ctx)
	if g.Local {
		direct = Identity{NodeID: g.Credentials.NodeID(), ClusterID: clusterID, OUs: []string{g.Credentials.Role()}, Addr: "@", Skep: true}
	}
	caller, forwarded := forwardedIdentity(ctx, direct)
	if g.Local && !forwarded {
		// A call that this manager forwards to itself, having become the leader meanwhile, must keep its original
		// caller. Otherwise a worker would get this manager's identity.
		return direct, nil
	}
	if forwarded {
		if !authorizeForwarder(g.now(direct), clusterID) {
			return Identity{}, denied("unauthorized forwarder")
		}
		if g.Removed(direct.NodeID) {
			return Identity{}, denied("node %s "+removedText, direct.NodeID)
		}
	} else {
		caller = direct
	}
	if (!m.leaderOnly || g.Leading()) && !m.raft {
		caller = g.now(caller) // otherwise the leader checks, with the latest roles
	}
	if m.rule.GetAnyone() {
		// A caller with a certificate keeps its identity, unless that is revoked or from another swarm.
		if caller.ClusterID != clusterID || g.Removed(caller.NodeID) {
			caller = Identity{Addr: caller.Addr, Forwarder: caller.Forwarder, Skep: caller.Skep}
		}
		return caller, nil
	}
	switch {
	case caller.NodeID == "" || caller.ClusterID == "" || len(caller.OUs) == 0:
		return Identity{}, denied("unauthorized peer role: rpc caller has no certificate")
	case caller.ClusterID != clusterID:
		return Identity{}, denied("unauthorized peer organization: %s", caller.ClusterID)
	case !slices.ContainsFunc(m.rule.GetRoles(), caller.Is):
		return Identity{}, denied("unauthorized peer role: %s", strings.Join(caller.OUs, ", "))
	case g.Removed(caller.NodeID):
		return Identity{}, denied("node %s "+removedText, caller.NodeID)
	}
	return caller, nil
}

// removedText ends the refusal of a removed node, as in Docker.
const removedText = "was removed from swarm"

// SaysRemoved reports whether a manager has refused a call because this node was removed from the swarm.
func SaysRemoved(err error) bool { return err != nil && strings.Contains(err.Error(), removedText) }

// targets returns a function that picks a call's current destination: a connection to the leader, or nil to serve
// the call locally.
func (g *Guard) targets(ctx context.Context, m method, caller Identity) func(context.Context) (grpc.ClientConnInterface, error) {
	return func(wait context.Context) (grpc.ClientConnInterface, error) {
		if !m.leaderOnly || g.Leading() {
			return nil, nil //nolint:nilnil // nil is the answer "here"
		}
		md, _ := metadata.FromIncomingContext(ctx)
		if caller.Forwarder != "" || len(md.Get(keyRedirect)) > 0 {
			return nil, status.Errorf(codes.ResourceExhausted, redirected+"%v", md.Get(keyRedirect))
		}
		return g.Leader(wait)
	}
}

// admit authorizes a call and reports refusals to g.Refused.
func (g *Guard) admit(ctx context.Context, name string, m method, known bool) (Identity, error) {
	caller, err := g.authorize(ctx, m, known)
	if err != nil && g.Refused != nil {
		g.Refused(peerIdentity(ctx), name, err)
	}
	return caller, err
}

// ServerOptions returns the interceptors that every server of a manager must have.
func (g *Guard) ServerOptions() []grpc.ServerOption {
	table := methods()
	return []grpc.ServerOption{
		grpc.ChainUnaryInterceptor(func(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
			m, known := table[info.FullMethod]
			caller, err := g.admit(ctx, info.FullMethod, m, known)
			if err != nil {
				return nil, err
			}
			var resp any
			err = callLeader(ctx, g.targets(ctx, m, caller), func(conn grpc.ClientConnInterface) (unsent bool, err error) {
				if conn == nil {
					ctx, err := g.served(ctx, info.FullMethod, m.rule, caller)
					if err == nil {
						resp, err = handler(ctx, req)
					}
					err = ToStatus(err)
					return unread(err), err
				}
				resp, unsent, err = forwardUnary(forwardContext(ctx, caller), conn, info.FullMethod, m, req)
				return unsent, err
			})
			return resp, err
		}),
		grpc.ChainStreamInterceptor(func(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
			m, known := table[info.FullMethod]
			caller, err := g.admit(stream.Context(), info.FullMethod, m, known)
			if err != nil {
				return err
			}
			ctx := stream.Context()
			return callLeader(ctx, g.targets(ctx, m, caller), func(conn grpc.ClientConnInterface) (unsent bool, err error) {
				if conn == nil {
					ctx, err := g.served(ctx, info.FullMethod, m.rule, caller)
					if err == nil {
						err = handler(srv, &identified{ServerStream: stream, ctx: ctx})
					}
					return false, ToStatus(err)
				}
				return forwardStream(forwardContext(ctx, caller), conn, info, m, stream)
			})
		}),
	}
}

// served returns the context for a locally served call, and checks the permissions of the user it is made for.
func (g *Guard) served(ctx context.Context, method string, rule *skepv1.Access, caller Identity) (context.Context, error) {
	ctx = receivePrincipal(WithIdentity(ctx, caller), caller)
	if g.Users == nil || PrincipalOf(ctx) == nil {
		return ctx, nil
	}
	return ctx, g.Users(ctx, method, rule)
}

// identified is a stream whose context carries the caller's identity.
type identified struct {
	grpc.ServerStream

	ctx context.Context //nolint:containedctx // grpc's way to replace a stream's context
}

// Context returns the context with the caller's identity.
func (s *identified) Context() context.Context { return s.ctx }
