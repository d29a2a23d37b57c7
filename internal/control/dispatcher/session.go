package dispatcher

import (
	"cmp"
	"context"
	"crypto/rand"
	"log/slog"
	mathrand "math/rand/v2"
	"net"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// The errors that nodes look for.
func errStopped() error       { return status.Error(codes.Aborted, "dispatcher is stopped") }
func errNotRegistered() error { return status.Error(codes.NotFound, "node not registered") }
func errSession() error       { return status.Error(codes.InvalidArgument, "session invalid") }

// Session registers the calling node, or finds its session, and keeps it informed about
// itself and the managers until the session ends.
func (d *Dispatcher) Session(req *api.SessionRequest, stream api.Dispatcher_SessionServer) error {
	ctx := stream.Context()
	nodeID, addr, err := d.cfg.Caller(ctx)
	if err != nil {
		return err
	}
	t, n, session, err := d.admit(ctx, nodeID, req.GetSessionId(), hostOf(addr))
	if err != nil {
		return err
	}
	d.mu.Lock()
	t.relyOn(nodeID, req.GetDescription(), time.Now())
	n.via, n.reprieve = wire.CallerForwarder(ctx), time.Time{}
	d.mu.Unlock()
	if nodeID == d.cfg.NodeID { // a local call: use the address at which other nodes reach it
		for _, m := range d.cfg.Members() {
			if m.GetNodeId() == nodeID {
				addr = cmp.Or(d.cfg.Addr, m.GetAddr())
			}
		}
	}
	ready := &nodeReport{state: api.NodeStatus_READY, addr: hostOf(addr), description: req.GetDescription()}
	if err := d.reportAndWait(ctx, t, nodeID, ready); err != nil {
		return err
	}
	d.cfg.Log.Debug("session opened", slog.String("node_id", nodeID), slog.String("session_id", session))
	for {
		d.mu.Lock()
		changed, valid := n.changed, n.session == session && d.term == t
		d.mu.Unlock()
		if !valid {
			return errSession()
		}
		managers := d.cfg.MembersChanged()
		msg := d.sessionMessage(nodeID, session)
		if msg.GetNode() == nil {
			return status.Error(codes.Aborted, "node must disconnect")
		}
		if err := stream.Send(msg); err != nil {
			return err
		}
		select {
		case <-changed:
		case <-managers: // send immediately: the node may know only this manager, which may be the next to leave
		case <-n.ended:
			return d.whyEnded(t, n, nodeID)
		case <-t.ctx.Done():
			return errStopped()
		case <-ctx.Done():
			d.lostStream(t, n, session)
			return ctx.Err()
		}
	}
}

func hostOf(addr string) string {
	if host, _, err := net.SplitHostPort(addr); err == nil {
		return host
	}
	return addr
}

// whyEnded is the error of a stream whose session is over: replaced by a newer one, or
// ended by this manager.
func (d *Dispatcher) whyEnded(t *term, n *node, nodeID string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if now := t.nodes[nodeID]; now != nil && now != n {
		return errSession()
	}
	return status.Error(codes.Aborted, "node must disconnect")
}

// register finds or makes the session of a node, for a stream that ends with streamDone. It returns errOccupied instead
// of replacing a session that may be live.
func (d *Dispatcher) register(nodeID, session string, streamDone <-chan struct{}) (*term, *node, string, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	t := d.term
	if t == nil {
		return nil, nil, "", errStopped()
	}
	if d.cfg.State.View().Node(nodeID) == nil {
		return nil, nil, "", status.Error(codes.Unknown, "node not found")
	}
	now := time.Now()
	n := t.nodes[nodeID]
	if n != nil && session != "" && n.session == session {
		n.lastSeen, n.deadline = now, now.Add(d.grace(d.period()))
		n.noteStream(now, streamDone)
		return t, n, session, nil
	}
	if n != nil && n.mayBeLive(now) {
		return nil, nil, "", errOccupied
	}
	fresh := &node{changed: make(chan struct{}), ended: make(chan struct{}), registrations: rate.NewLimiter(rate.Every(ratePause), rateLimit)}
	if n != nil {
		fresh.registrations = n.registrations
		if !fresh.registrations.AllowN(now, 1) {
			return nil, nil, "", status.Errorf(codes.Unavailable, "node %s exceeded rate limit count of registrations", nodeID)
		}
		n.session = "" // invalidates the old streams
		n.end()
	}
	var err error
	fresh.session, err = model.NewID(rand.Reader)
	if err != nil {
		return nil, nil, "", err
	}
	fresh.lastSeen, fresh.deadline = now, now.Add(d.grace(d.period()))
	fresh.noteStream(now, streamDone)
	t.nodes[nodeID] = fresh
	t.found(nodeID)
	delete(t.clones, nodeID) // one that still runs calls again
	d.metrics.sessions.Set(float64(len(t.nodes)))
	return t, fresh, fresh.session, nil
}

// check returns a node's registration if the session is its current one.
func (d *Dispatcher) check(nodeID, session string) (*term, *node, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.term == nil {
		return nil, nil, errStopped()
	}
	n := d.term.nodes[nodeID]
	if n == nil {
		return nil, nil, errNotRegistered()
	}
	if session == "" || n.session != session {
		return nil, nil, errSession()
	}
	return d.term, n, nil
}

// lostStream shortens the deadline of a node whose connection broke: it must reconnect within one
// grace period, or it is marked down.
func (d *Dispatcher) lostStream(t *term, n *node, session string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.term != t || n.session != session {
		return
	}
	if soon := time.Now().Add(d.grace(d.period())); soon.Before(n.deadline) {
		n.deadline = soon
	}
}

// networkKeys returns the cluster's network keys for a node. Skep nodes receive per-network keys and
// never the overlay keys that those are derived from. Docker Engines require keys for encrypted
// overlays, although they share no such overlay with Skep nodes. They get separate keys, derived from
// the cluster's so that all Engines have the same.
func networkKeys(c *api.Cluster, n *api.Node) []*api.EncryptionKey {
	foreign := model.Foreign(n.GetDescription())
	var out []*api.EncryptionKey
	for _, k := range c.GetNetworkBootstrapKeys() {
		switch {
		case k.GetSubsystem() != pki.OverlayKeys:
			out = append(out, k)
		case foreign:
			out = append(out, pki.DockerKey(k))
		}
	}
	return out
}

func (d *Dispatcher) sessionMessage(nodeID, session string) *api.SessionMessage {
	view := d.cfg.State.View()
	msg := &api.SessionMessage{
		SessionId:            session,
		Node:                 view.Node(nodeID),
		NetworkBootstrapKeys: networkKeys(view.Cluster(), view.Node(nodeID)),
		RootCA:               view.Cluster().GetRootCa().GetCaCert(),
		Managers:             d.managers(),
	}
	return msg
}

// period returns the heartbeat period that the swarm asks of nodes, without jitter.
func (d *Dispatcher) period() time.Duration {
	if period := d.cfg.State.View().Cluster().GetSpec().GetDispatcher().GetHeartbeatPeriod().AsDuration(); period > 0 {
		return period
	}
	return nodespec.DefaultHeartbeat
}

// grace returns how long a node may go without a heartbeat.
func (d *Dispatcher) grace(period time.Duration) time.Duration { return graceFactor * period }

// Heartbeat keeps a session alive and returns the time until the next heartbeat.
func (d *Dispatcher) Heartbeat(ctx context.Context, req *api.HeartbeatRequest) (*api.HeartbeatResponse, error) {
	nodeID, _, err := d.cfg.Caller(ctx)
	if err != nil {
		return nil, err
	}
	t, n, err := d.check(nodeID, req.GetSessionId())
	if err != nil {
		return nil, err
	}
	period := d.period()
	d.mu.Lock()
	period = max(period, time.Duration(len(t.nodes))*beatsApart)
	period += time.Duration((mathrand.Float64() - 0.5) * 0.2 * float64(period))
	n.lastSeen = time.Now()
	n.deadline = n.lastSeen.Add(d.grace(period))
	n.noteHeartbeat(n.lastSeen.Add(period))
	d.mu.Unlock()
	return &api.HeartbeatResponse{Period: durationpb.New(period)}, nil
}
