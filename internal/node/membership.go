package node

import (
	"context"
	"net"
	"sync"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/grpc"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/node/address"
	"github.com/skep-dev/skep/internal/node/recovery"
	"github.com/skep-dev/skep/internal/platform/keystore"
	"github.com/skep-dev/skep/internal/platform/tunnel"
)

const (
	// activateTimeout bounds how long init and join wait for the node to become active.
	activateTimeout = 20 * time.Second
	// unlockTimeout bounds the same for unlock.
	unlockTimeout = 5 * time.Second
	lockedText    = `Swarm is encrypted and needs to be unlocked before it can be used. Please use "docker swarm unlock" to unlock it.`
	// defaultListen is the listen address that Docker's client sends by default.
	defaultListen = "0.0.0.0:2377"
)

// membership tracks whether this daemon is in a swarm, and runs its member if it is. It implements dockerapi.Swarm and
// cluster.Manager.
type membership struct {
	cfg  *Config
	dir  string
	keys *keystore.Store
	// ctx is the members' context. It outlives the daemon's context; the daemon ends members with stop.
	ctx context.Context //nolint:containedctx // members outlive the requests that make them
	// changing holds a value while init, join, leave or unlock is under way.
	changing chan struct{}
	backups  *recovery.AutoBackups

	mu     sync.Mutex
	state  swarm.LocalNodeState
	fault  string // the reason for the state error or locked
	member *member
	cancel context.CancelFunc
	done   chan struct{} // closed when the member has ended
	// pending holds the addresses of the join in progress (state pending) or of the node waiting to
	// be unlocked (state locked).
	pending address.Saved
}

// stop ends the member and waits for it.
func (s *membership) stop() {
	s.mu.Lock()
	cancel, done := s.cancel, s.done
	s.mu.Unlock()
	if cancel != nil {
		cancel()
		<-done
	}
}

// current returns the member, nil without one.
func (s *membership) current() *member {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.member
}

// begin gives the caller the exclusive right to change the membership until end is called.
func (s *membership) begin(ctx context.Context) (end func(), err error) {
	select {
	case s.changing <- struct{}{}:
		return func() { <-s.changing }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func errInSwarm() error {
	return model.Errorf(model.Unavailable,
		`This node is already part of a swarm. Use "docker swarm leave" to leave this swarm and join another one.`)
}

func errLeft() error { return model.Errorf(model.Unavailable, "this node left the swarm meanwhile") }

// faultOf returns why a member is not running, or nil if no fault is known. The member keeps
// retrying; the caller decides whether to wait.
func (s *membership) faultOf(m *member) error {
	if fault, _ := m.faulted(); fault != nil {
		return fault
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.state == swarm.LocalNodeStateError {
		return model.Errorf(model.Internal, "%s", s.fault)
	}
	return nil
}

// active waits until the member takes part in its swarm: it has a session and, if it is a manager, it votes, knows a
// leader and has its node object.
func (s *membership) active(ctx context.Context, m *member) error {
	s.mu.Lock()
	done := s.done
	s.mu.Unlock()
	poll := time.NewTicker(20 * time.Millisecond)
	defer poll.Stop()
	for {
		select {
		case <-done:
			return errLeft()
		case <-ctx.Done():
			return ctx.Err()
		case <-poll.C:
		}
		if err := s.faultOf(m); err != nil {
			return err
		}
		if m.creds.Role() == pki.ManagerRole {
			role := m.manager.Load()
			if role == nil || !role.isReady() || !role.replica.Votes() || role.replica.View().Node(m.creds.NodeID()) == nil {
				continue
			}
			if _, _, ok := role.replica.Leader(); !ok {
				continue
			}
		}
		select {
		case <-m.joined:
			return nil
		default:
		}
	}
}

// Status implements dockerapi.Swarm.
func (s *membership) Status() swarm.Info {
	s.mu.Lock()
	info := swarm.Info{LocalNodeState: s.state, Error: s.fault}
	m, pending := s.member, s.pending
	s.mu.Unlock()
	switch info.LocalNodeState {
	case swarm.LocalNodeStatePending:
		info.NodeAddr = pending.IP()
		info.RemoteManagers = []swarm.Peer{{Addr: pending.RemoteAddr}}
	case swarm.LocalNodeStateActive, swarm.LocalNodeStateError:
		if m == nil {
			break
		}
		info.NodeID, info.NodeAddr = m.creds.NodeID(), m.saved.IP()
		if err := m.refused(); err != nil && info.Error == "" {
			info.Error = err.Error()
		}
		if err := m.clockFault(); err != nil && info.Error == "" {
			info.Error = err.Error()
		}
		if m.revoked() && info.Error == "" {
			info.Error = "this node was removed from the swarm, so it stops its tasks: run `skep nodes leave --force`, then join again"
		}
		if fault, manages := m.faulted(); fault != nil && info.Error == "" {
			info.Error = fault.Error()
			if manages {
				info.LocalNodeState = swarm.LocalNodeStateError
			}
		}
		info.ControlAvailable = m.isManager() && info.LocalNodeState == swarm.LocalNodeStateActive
		if err := m.agent.SessionError(); err != nil && info.Error == "" && !info.ControlAvailable {
			info.Error = err.Error()
		}
		if !info.ControlAvailable && info.Error == "" && m.awaitsManager() {
			info.Error = "this node is a manager, but that role has not started: read the daemon's log, and run `skep restart` if it lasts"
		}
		for _, r := range m.remotes.List() {
			info.RemoteManagers = append(info.RemoteManagers, swarm.Peer{NodeID: r.NodeID, Addr: r.Addr})
		}
	case swarm.LocalNodeStateLocked:
		info.NodeAddr = pending.IP()
	case swarm.LocalNodeStateInactive:
	}
	return info
}

// role returns the running manager, or the error that Docker returns in the same situation.
func (s *membership) role() (*managerRole, error) {
	status := s.Status()
	m := s.current()
	if m == nil || status.LocalNodeState != swarm.LocalNodeStateActive {
		return nil, cluster.NotManager(status.LocalNodeState, true, status.Error)
	}
	role := m.manager.Load()
	if m.creds.Role() != pki.ManagerRole || m.refused() != nil {
		return nil, cluster.NotManager(status.LocalNodeState, true, "")
	}
	if role == nil || !role.isReady() {
		return nil, cluster.NotManager(status.LocalNodeState, false, "")
	}
	return role, nil
}

// Conn implements cluster.Manager.
func (s *membership) Conn() (grpc.ClientConnInterface, error) {
	role, err := s.role()
	if err != nil {
		return nil, err
	}
	return role.route(), nil
}

// neededImages returns which of this node's images the services of its swarm need.
func (s *membership) neededImages(ctx context.Context, digests []string) ([]string, error) {
	m := s.current()
	if m == nil {
		return nil, nil
	}
	return m.agent.NeededImages(ctx, digests)
}

// pullImage makes an image available as for a task of a service. s is nil while the daemon starts.
func (s *membership) pullImage(ctx context.Context, service string, spec *api.ContainerSpec) error {
	if s == nil {
		return model.Errorf(model.Unavailable, "the node is starting")
	}
	m := s.current()
	if m == nil {
		return model.Errorf(model.Unavailable, "the node is not active in a swarm")
	}
	return m.agent.PullImage(ctx, service, spec)
}

// referencedImages returns which of this node's images its swarm refers to.
func (s *membership) referencedImages(ctx context.Context, names []string) ([]string, error) {
	m := s.current()
	if m == nil {
		return nil, model.Errorf(model.Unavailable, "the node is not active in a swarm")
	}
	return m.agent.ReferencedImages(ctx, names)
}

// autoPrunes reports whether this node removes images by itself to free space.
func (s *membership) autoPrunes(ctx context.Context) (bool, error) {
	m := s.current()
	if m == nil {
		return false, nil
	}
	return m.agent.AutoPrunes(ctx)
}

// Reach implements cluster.Manager.
func (s *membership) Reach(ctx context.Context, nodeID, name string) (net.Conn, error) {
	role, err := s.role()
	if err != nil {
		return nil, err
	}
	c, err := tunnel.Open(ctx, role.route(), nodeID, name)
	if err != nil {
		return nil, err
	}
	return c, nil
}

// Follow implements cluster.Manager.
func (s *membership) Follow() (*replica.Cursor, error) {
	role, err := s.role()
	if err != nil {
		return nil, err
	}
	return role.replica.Follow(), nil
}
