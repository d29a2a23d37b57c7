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
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/node/address"
	"github.com/skep-dev/skep/internal/platform/wire"
	"github.com/skep-dev/skep/internal/worker/agent"
	"github.com/skep-dev/skep/internal/worker/layers"
)

// layerPeers implements agent.Peers on the swarm port. Managers, also former ones, listen on it anyway. Other workers
// do so only while they offer a layer: the port may belong to another program, such as a manager of Docker's swarm.
type layerPeers struct {
	m      *member
	layers *layers.Server

	mu sync.Mutex
	// server serves the listeners that offers open; nil while another role has the port.
	server   *grpc.Server
	listener net.Listener
	offers   int
}

func newLayerPeers(m *member) *layerPeers {
	return &layerPeers{m: m, layers: &layers.Server{Caller: wire.CallerNode, File: m.cfg.Engine.LayerFile}}
}

// forAgent returns p, or nil if the node does not share layers.
func (p *layerPeers) forAgent() agent.Peers {
	if !p.m.cfg.ShareLayers {
		return nil
	}
	return p
}

// announce adds the port for layers to the node's engine labels.
func (p *layerPeers) announce(labels map[string]string) {
	if port := cmp.Or(address.Port(p.m.saved.AdvertiseAddr), address.Port(p.m.saved.ListenAddr)); port != 0 && p.m.cfg.ShareLayers {
		labels[model.LayersPortLabel] = strconv.Itoa(int(port))
	}
}

// register adds the service for layers to a server of the swarm port.
func (p *layerPeers) register(server *grpc.Server) { skepv1.RegisterLayersServer(server, p.layers) }

// listenOnDemand lets offers open the swarm port for server. stop frees the port and ends all downloads.
func (p *layerPeers) listenOnDemand(server *grpc.Server) (stop func()) {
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
func (p *layerPeers) Connect(ctx context.Context, addr, nodeID string) (*grpc.ClientConn, error) {
	return wire.Connect(ctx, p.m.creds, addr, nodeID)
}

// Offer implements agent.Peers. Downloads that have begun continue after withdraw, so that they survive a leader change.
func (p *layerPeers) Offer(ctx context.Context, offer *skepv1.LayerOffer) (withdraw func(), _ error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.server != nil && p.listener == nil {
		l, err := wire.Listen(ctx, p.m.cfg.Network, p.m.saved.ListenAddr)
		if err != nil {
			p.m.cfg.Log.Warn("cannot serve an image layer to another node: free the port, or set another with --listen-addr",
				slog.String("addr", p.m.saved.ListenAddr), slog.Any("error", err))
			return nil, err
		}
		p.listener = l
		go func(server *grpc.Server) { _ = server.Serve(l) }(p.server) // until l is closed
	}
	p.offers++
	end := p.layers.Offer(offer)
	return func() {
		end()
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.offers--; p.offers == 0 {
			p.closeListener()
		}
	}, nil
}

func (p *layerPeers) closeListener() {
	if p.listener != nil {
		_ = p.listener.Close()
		p.listener = nil
	}
}
