package wire

import (
	"context"
	"crypto/tls"
	"fmt"
	"math"
	"net"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	experimental "google.golang.org/grpc/experimental/credentials"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/test/bufconn"

	"github.com/skep-dev/skep/internal/core/model"
)

// Server limits. gRPC rejects messages and connections that exceed them.
const (
	maxReceive = 4 << 20
	// maxHeaders bounds the metadata of a call, which is read before its caller is authorized.
	maxHeaders = 256 << 10
	// maxStreams bounds the calls in flight on one connection.
	maxStreams = 1 << 16
	// readBuffer is the read buffer size per connection. TLS has its own buffer underneath, so a larger one would save
	// no system calls.
	readBuffer = 2 << 10
	// writeBuffer is the buffer size that a manager's connection holds while writing. A broadcast uses one per node.
	writeBuffer = 8 << 10
	// streamWindow and connWindow are static flow control windows. Without them gRPC estimates the bandwidth-delay
	// product with a ping after each message, which costs as much as a small call.
	streamWindow = 4 << 20
	connWindow   = 8 << 20
	// localBuffer is the buffer size of an in-process connection, in each direction.
	localBuffer = 64 << 10
	// handshakeTimeout closes connections that do not complete the TLS handshake.
	handshakeTimeout = 10 * time.Second
)

// NewServer returns a gRPC server over mutual TLS behind a guard.
func NewServer(guard *Guard) *grpc.Server {
	return grpc.NewServer(append(guard.ServerOptions(),
		grpc.Creds(guard.Conns.track(newBounded(transport(guard.Credentials.ServerTLS())))),
		grpc.MaxRecvMsgSize(maxReceive),
		grpc.MaxHeaderListSize(maxHeaders),
		grpc.MaxConcurrentStreams(maxStreams),
		grpc.ConnectionTimeout(handshakeTimeout),
		// A leader has a connection to each node, and most are idle at any moment.
		grpc.ReadBufferSize(readBuffer),
		grpc.WriteBufferSize(writeBuffer),
		grpc.StaticStreamWindowSize(streamWindow),
		grpc.StaticConnWindowSize(connWindow),
		// Keepalives detect a dead peer in about 20 s; heartbeats detect a lost node sooner. A shorter timeout could
		// make a busy manager drop healthy nodes, which would then all reconnect.
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: 10 * time.Second, Timeout: 10 * time.Second}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: time.Second, PermitWithoutStream: true}),
	)...)
}

// transport returns credentials that offer HTTP/2 through ALPN but, unlike gRPC's default, do not require it. Docker
// Engine (seen with 20.10) stops negotiating ALPN, as client and server, once its certificate is renewed, and would
// be unreachable until restarted.
func transport(config *tls.Config) credentials.TransportCredentials {
	return experimental.NewTLSWithALPNDisabled(config)
}

// AnyRole is the server name that matches any node of the swarm.
const AnyRole = ""

// Dial connects to a manager by its certificate's server name, or to any node with AnyRole.
// It returns before the connection is up; calls fail fast while it is not.
func Dial(creds *Credentials, addr, serverName string) (*grpc.ClientConn, error) {
	return dial(creds.Network, addr, creds.ClientTLS(serverName))
}

// Timeouts of Connect. The first allows for one lost SYN.
const (
	dialTimeout    = 1500 * time.Millisecond
	connectTimeout = 5 * time.Second
)

// Connect connects to the node with an ID, and returns when the connection is up. It gives up soon, for callers that
// have an alternative.
func Connect(ctx context.Context, creds *Credentials, addr, nodeID string) (*grpc.ClientConn, error) {
	config := creds.ClientTLS(nodeID)
	conn, err := dial(impatient{orTCP(creds.Network)}, addr, config,
		grpc.WithTransportCredentials(batching{transport(config)}), grpc.WithWriteBufferSize(bulkWriteBuffer))
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	conn.Connect()
	for state := conn.GetState(); state != connectivity.Ready; state = conn.GetState() {
		if state == connectivity.TransientFailure || !conn.WaitForStateChange(ctx, state) {
			_ = conn.Close()
			return nil, model.Errorf(model.Unavailable, "cannot connect to node %s at %s", nodeID, addr)
		}
	}
	return conn, nil
}

// impatient is a Network with dialTimeout.
type impatient struct{ Network }

// Dial implements Network.
func (n impatient) Dial(ctx context.Context, addr string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	return n.Network.Dial(ctx, addr)
}

// DialUnverified connects without verifying the server. Use it only to fetch the root certificate that a join token
// pins. A nil network means TCP.
func DialUnverified(network Network, addr string) (*grpc.ClientConn, error) {
	return dial(network, addr, &tls.Config{
		MinVersion: tls.VersionTLS12, CipherSuites: suites(), NextProtos: []string{"h2"},
		InsecureSkipVerify: true, //nolint:gosec // what is fetched is checked against the token
	})
}

func dial(network Network, addr string, config *tls.Config, overrides ...grpc.DialOption) (*grpc.ClientConn, error) {
	conn, err := grpc.NewClient("passthrough:///"+addr, append([]grpc.DialOption{
		grpc.WithTransportCredentials(transport(config)),
		grpc.WithContextDialer(orTCP(network).Dial),
		grpc.WithReadBufferSize(readBuffer),
		grpc.WithStaticStreamWindowSize(streamWindow),
		grpc.WithStaticConnWindowSize(connWindow),
		grpc.WithChainUnaryInterceptor(markSkep, sendPrincipalUnary),
		grpc.WithChainStreamInterceptor(sendPrincipalStream),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: 3 * time.Second},
			MinConnectTimeout: 5 * time.Second,
		}),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 5 * time.Second}),
	}, overrides...)...)
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", addr, err)
	}
	return conn, nil
}

// Local is a server that only this process can reach, and the connection to it.
type Local struct {
	Server *grpc.Server
	Conn   *grpc.ClientConn
	listen *bufconn.Listener
}

// NewLocal returns an in-process server behind a copy of guard with Local set. Register services, then call Serve.
func NewLocal(guard *Guard) (*Local, error) {
	g := *guard
	g.Local = true
	l := &Local{
		Server: grpc.NewServer(append(g.ServerOptions(), grpc.MaxRecvMsgSize(math.MaxInt32),
			grpc.StaticStreamWindowSize(streamWindow), grpc.StaticConnWindowSize(connWindow))...),
		listen: bufconn.Listen(localBuffer),
	}
	var err error
	l.Conn, err = grpc.NewClient("passthrough:///local",
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return l.listen.DialContext(ctx) }),
		grpc.WithStaticStreamWindowSize(streamWindow),
		grpc.WithStaticConnWindowSize(connWindow),
		grpc.WithChainUnaryInterceptor(sendPrincipalUnary),
		grpc.WithChainStreamInterceptor(sendPrincipalStream),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)),
	)
	if err != nil {
		return nil, fmt.Errorf("connect to own services: %w", err)
	}
	return l, nil
}

// Serve serves calls until ctx is done.
func (l *Local) Serve(ctx context.Context) error {
	stop := context.AfterFunc(ctx, l.Server.Stop)
	defer stop()
	err := l.Server.Serve(l.listen)
	_ = l.Conn.Close()
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// Route is a manager's connection to the leader's services. Calls stay in process while this manager leads;
// otherwise they go to the leader with this node's identity.
type Route struct {
	Local   grpc.ClientConnInterface
	Leading func() bool
	// Leader is as in Guard.
	Leader func(ctx context.Context) (grpc.ClientConnInterface, error)
}

func (r *Route) pick(ctx context.Context) (grpc.ClientConnInterface, error) {
	if r.Leading() {
		return r.Local, nil
	}
	conn, err := r.Leader(ctx)
	if conn == nil && err == nil {
		return r.Local, nil
	}
	return conn, err
}

// Invoke makes a unary call. If the leader did not accept it, Invoke waits for the next leader and retries. It never
// retries a write that may have been executed.
func (r *Route) Invoke(ctx context.Context, name string, args, reply any, opts ...grpc.CallOption) error {
	return callLeader(ctx, r.pick, func(conn grpc.ClientConnInterface) (bool, error) {
		return invoke(ctx, conn, name, args, reply, opts...)
	})
}

// NewStream opens a stream, retrying like Invoke.
func (r *Route) NewStream(
	ctx context.Context, desc *grpc.StreamDesc, name string, opts ...grpc.CallOption,
) (stream grpc.ClientStream, err error) {
	err = callLeader(ctx, r.pick, func(conn grpc.ClientConnInterface) (unsent bool, err error) {
		stream, unsent, err = open(ctx, conn, desc, name, opts...)
		return unsent, err
	})
	return stream, err
}
