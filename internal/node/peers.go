package node

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"strconv"
	"sync"

	"google.golang.org/grpc"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/imagespec"
	"github.com/skep-dev/skep/internal/node/address"
	"github.com/skep-dev/skep/internal/platform/volumecall"
	"github.com/skep-dev/skep/internal/platform/wire"
	"github.com/skep-dev/skep/internal/worker/agent"
	"github.com/skep-dev/skep/internal/worker/layers"
	"github.com/skep-dev/skep/internal/worker/volumepeer"
)

// directPeers implements agent.Peers on the swarm port. Managers, also former ones, listen on it anyway. Other workers
// do so only while they offer a layer or await a volume: the port may belong to another program, such as a manager
// of Docker's swarm.
type directPeers struct {
	m       *member
	layers  *layers.Server
	volumes *volumepeer.Server

	mu sync.Mutex
	// server serves the listeners that offers open; nil while another role has the port.
	server   *grpc.Server
	listener net.Listener
	offers   int
}

func newDirectPeers(m *member) *directPeers {
	return &directPeers{
		m: m, layers: &layers.Server{Caller: wire.CallerNode, File: m.cfg.Engine.LayerFile},
		volumes: &volumepeer.Server{Caller: wire.CallerNode},
	}
}

// forAgent returns p, or nil if the node does not share layers.
func (p *directPeers) forAgent() agent.Peers {
	if !p.m.cfg.ShareLayers {
		return nil
	}
	return p
}

// announce adds the port for layers to the node's engine labels.
func (p *directPeers) announce(labels map[string]string) {
	if port := cmp.Or(address.Port(p.m.saved.AdvertiseAddr), address.Port(p.m.saved.ListenAddr)); port != 0 && p.m.cfg.ShareLayers {
		labels[imagespec.LayersPortLabel] = strconv.Itoa(int(port))
	}
}

// register adds the services for layers and volumes to a server of the swarm port.
func (p *directPeers) register(server *grpc.Server) {
	skepv1.RegisterLayersServer(server, p.layers)
	skepv1.RegisterVolumePeersServer(server, p.volumes)
}

// listenOnDemand lets offers open the swarm port for server. stop frees the port and ends all downloads.
func (p *directPeers) listenOnDemand(server *grpc.Server) (stop func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.server = server
	return func() {
		p.mu.Lock()
		p.closeListener()
		p.server = nil
		p.mu.Unlock()
		server.Stop()
	}
}

// Connect implements agent.Peers.
func (p *directPeers) Connect(ctx context.Context, addr, nodeID string) (*grpc.ClientConn, error) {
	return wire.Connect(ctx, p.m.creds, addr, nodeID)
}

// Offer implements agent.Peers. Downloads that have begun continue after withdraw, so that they survive a leader change.
func (p *directPeers) Offer(ctx context.Context, offer *skepv1.LayerOffer) (withdraw func(), _ error) {
	release, err := p.listen(ctx)
	if err != nil {
		return nil, err
	}
	end := p.layers.Offer(offer)
	return func() {
		end()
		release()
	}, nil
}

// AwaitVolume implements agent.Peers.
func (p *directPeers) AwaitVolume(
	ctx context.Context, peer *skepv1.VolumePeer, ready func() error, receive func(*volumecall.Conn) error,
) error {
	release, err := p.listen(ctx)
	if err != nil {
		return err
	}
	defer release()
	return p.volumes.Await(ctx, peer, ready, receive)
}

// listen keeps the swarm port open until release is called.
func (p *directPeers) listen(ctx context.Context) (release func(), _ error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.server != nil && p.listener == nil {
		l, err := wire.Listen(ctx, p.m.cfg.Network, p.m.saved.ListenAddr)
		if err != nil {
			p.m.cfg.Log.Warn("cannot accept connections from other nodes for image layers and volumes: "+
				"free the port, or set another with --listen-addr",
				slog.String("addr", p.m.saved.ListenAddr), slog.Any("error", err))
			return nil, err
		}
		p.listener = l
		go func(server *grpc.Server) { _ = server.Serve(l) }(p.server) // until l is closed
	}
	p.offers++
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.offers--
		if p.offers == 0 {
			p.closeListener()
		}
	}, nil
}

func (p *directPeers) closeListener() {
	if p.listener != nil {
		_ = p.listener.Close()
		p.listener = nil
	}
}
