// Package tunnelbroker is the leader's side of tunnels: it asks nodes to accept tunnels, and
// relays the bytes between the two ends.
//
// Tunnels live in memory and end with the term of leadership. One mutex guards the tables;
// frames go from one end's stream to the other's through small buffered channels, so a slow
// reader applies backpressure to the other end. Package platform/tunnel implements the two ends.
package tunnelbroker

import (
	"cmp"
	"context"
	"crypto/rand"
	"log/slog"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/tunnel"
	"github.com/skep-dev/skep/internal/platform/wire"
)

const (
	// listenTimeout is how long to wait for a ready node to start listening: after a leader change,
	// all nodes have to reconnect.
	listenTimeout = 3 * time.Second
	// acceptTimeout is how long a node may take to accept a tunnel.
	acceptTimeout = 10 * time.Second
)

// Config is what a Broker works with; all fields are required.
type Config struct {
	State replica.State
	// Caller returns the node that made a call.
	Caller func(ctx context.Context) (nodeID, addr string, err error)
	Log    *slog.Logger
}

// Broker implements the Tunnels service while Run runs.
type Broker struct {
	skepv1.UnimplementedTunnelsServer

	cfg Config

	mu sync.Mutex
	// ctx is the term's; nil outside of Run.
	ctx       context.Context      //nolint:containedctx // ends the streams of the term
	listeners map[string]*listener // by node id
	// came is closed and replaced when a node begins to listen.
	came chan struct{}
	// asked are the tunnels that no node has accepted yet, by id.
	asked map[string]*relay
}

// listener is a node that is listening for tunnel requests. Its fields are guarded by Broker.mu
// unless they are channels.
type listener struct {
	queue []*skepv1.TunnelOrder // grows only with user requests
	wake  chan struct{}
	gone  chan struct{}
}

// New returns a Broker that refuses calls until Run.
func New(cfg Config) *Broker { return &Broker{cfg: cfg} }

// Run brokers for one term of leadership, until ctx ends.
func (b *Broker) Run(ctx context.Context) error {
	b.mu.Lock()
	b.ctx, b.listeners, b.asked, b.came = ctx, map[string]*listener{}, map[string]*relay{}, make(chan struct{})
	b.mu.Unlock()
	<-ctx.Done()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.ctx = nil
	return nil
}

// errStopped lets callers try again: the next term may be about to begin, also on this manager.
func errStopped() error { return status.Error(codes.Unavailable, "the swarm's leader changed") }

// Listen streams to the calling node the tunnels that it should accept.
func (b *Broker) Listen(_ *skepv1.ListenTunnelsRequest, stream skepv1.Tunnels_ListenServer) error {
	nodeID, _, err := b.cfg.Caller(stream.Context())
	if err != nil {
		return err
	}
	l := &listener{wake: make(chan struct{}, 1), gone: make(chan struct{})}
	b.mu.Lock()
	term := b.ctx
	if term == nil {
		b.mu.Unlock()
		return errStopped()
	}
	if old := b.listeners[nodeID]; old != nil {
		close(old.gone)
	}
	b.listeners[nodeID] = l
	close(b.came)
	b.came = make(chan struct{})
	b.mu.Unlock()
	defer func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		if b.listeners[nodeID] == l {
			delete(b.listeners, nodeID)
		}
	}()
	for {
		b.mu.Lock()
		queue := l.queue
		l.queue = nil
		b.mu.Unlock()
		for _, order := range queue {
			if err := stream.Send(order); err != nil {
				return err
			}
		}
		select {
		case <-l.wake:
		case <-l.gone:
			return status.Error(codes.Aborted, "another stream of this node is already listening")
		case <-term.Done():
			return errStopped()
		case <-stream.Context().Done():
			return stream.Context().Err()
		}
	}
}

// Open asks a node to accept a tunnel, and serves the client's end of it.
func (b *Broker) Open(stream skepv1.Tunnels_OpenServer) error { return b.open(stream) }

// Dial opens a tunnel for a controller of this manager: in memory during its term, and otherwise through leader.
func (b *Broker) Dial(ctx context.Context, leader grpc.ClientConnInterface, nodeID, handler string) (*tunnel.Conn, error) {
	b.mu.Lock()
	running := b.ctx != nil
	b.mu.Unlock()
	if running {
		return tunnel.OpenLocal(ctx, b.open, nodeID, handler)
	}
	return tunnel.Open(ctx, leader, nodeID, handler)
}

func (b *Broker) open(stream tunnel.Stream) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	t, err := b.ask(stream.Context(), first.GetNodeId(), first.GetHandler())
	if err != nil {
		return wire.ToStatus(err)
	}
	carried := false
	defer func() {
		b.forget(t)
		if !carried { // the node may accept at this very moment
			t.abandon()
		}
	}()
	timer := time.NewTimer(acceptTimeout)
	defer timer.Stop()
	select {
	case <-t.accepted:
	case <-timer.C:
		return wire.ToStatus(model.Errorf(model.Unavailable, "node %s does not answer", t.nodeName))
	case <-t.term.Done():
		return errStopped()
	case <-stream.Context().Done():
		return stream.Context().Err()
	}
	if t.refusal != nil {
		return t.refusal
	}
	if err := stream.Send(new(skepv1.TunnelFrame)); err != nil {
		return err
	}
	carried = true
	return t.carry(stream, t.toCaller, t.toNode, "the caller has disconnected")
}

// Accept is the node's end of a tunnel.
func (b *Broker) Accept(stream skepv1.Tunnels_AcceptServer) error {
	nodeID, _, err := b.cfg.Caller(stream.Context())
	if err != nil {
		return err
	}
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	b.mu.Lock()
	t := b.asked[first.GetId()]
	if t == nil || t.nodeID != nodeID {
		b.mu.Unlock()
		return status.Error(codes.NotFound, "tunnel not found")
	}
	delete(b.asked, first.GetId())
	b.mu.Unlock()
	if first.GetError() != "" {
		t.refusal = status.Errorf(codes.Code(first.GetCode()), "node %s: %s", t.nodeName, first.GetError())
		close(t.accepted)
		return nil
	}
	close(t.accepted)
	return t.carry(stream, t.toNode, t.toCaller, "the connection to node "+t.nodeName+" was lost")
}

// ask sends a new tunnel request to a node.
func (b *Broker) ask(ctx context.Context, nodeID, handler string) (*relay, error) {
	id, err := model.NewID(rand.Reader)
	if err != nil {
		return nil, err
	}
	node := b.cfg.State.View().Node(nodeID)
	if node == nil {
		return nil, model.Errorf(model.NotFound, "node %s not found", nodeID)
	}
	name := cmp.Or(node.GetDescription().GetHostname(), nodeID)
	listenCtx, cancel := context.WithTimeout(ctx, listenTimeout)
	defer cancel()
	for {
		b.mu.Lock()
		term, l, came := b.ctx, b.listeners[nodeID], b.came
		if term == nil {
			b.mu.Unlock()
			return nil, errStopped()
		}
		if l != nil {
			t := newRelay(term, id, nodeID, name)
			b.asked[id] = t
			l.queue = append(l.queue, &skepv1.TunnelOrder{Id: id, Handler: handler})
			select {
			case l.wake <- struct{}{}:
			default:
			}
			b.mu.Unlock()
			return t, nil
		}
		b.mu.Unlock()
		if err := unreachable(node, name); err != nil {
			return nil, err
		}
		select {
		case <-came:
		case <-term.Done():
			return nil, errStopped()
		case <-listenCtx.Done():
			return nil, model.Errorf(model.Unavailable, "node %s has no connection to the managers at the moment", name)
		}
	}
}

// unreachable returns why a node that is not listening will not start soon, or nil if it may.
func unreachable(node *api.Node, name string) error {
	switch {
	case model.Foreign(node.GetDescription()):
		return model.Errorf(model.Unimplemented, "node %s runs Docker Engine, which does not support tunnels from Skep's managers", name)
	case node.GetStatus().GetState() != api.NodeStatus_READY:
		return model.Errorf(model.Unavailable, "node %s is down", name)
	default:
		return nil
	}
}

// forget ends the wait for a node to accept.
func (b *Broker) forget(t *relay) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.asked, t.id)
}
