package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/edge/dockerapi/convert"
	"github.com/skep-dev/skep/internal/node/address"
	"github.com/skep-dev/skep/internal/platform/enroll"
	"github.com/skep-dev/skep/internal/platform/keystore"
)

// Join implements dockerapi.Swarm.
func (s *membership) Join(ctx context.Context, req swarm.JoinRequest, stayUnreachable bool) error {
	end, err := s.begin(ctx)
	if err != nil {
		return err
	}
	defer end()
	if s.Status().LocalNodeState != swarm.LocalNodeStateInactive {
		return errInSwarm()
	}
	if len(req.RemoteAddrs) == 0 {
		return model.Errorf(model.Invalid, "at least 1 RemoteAddr is required to join")
	}
	if err := address.CheckRemotes(req.RemoteAddrs); err != nil {
		return err
	}
	remote := address.WithDefaultPort(req.RemoteAddrs[0])
	saved, err := s.joinAddresses(ctx, req, remote)
	if err != nil {
		return err
	}
	saved.RemoteAddr, saved.JoinInProgress = remote, true
	availability, err := convert.StoreAvailability(req.Availability)
	if err != nil {
		return err
	}
	join, cancel := context.WithCancel(s.ctx)
	done := make(chan struct{})
	s.mu.Lock()
	s.state, s.pending, s.cancel, s.done = swarm.LocalNodeStatePending, saved, cancel, done
	s.mu.Unlock()
	result := make(chan error, 1)
	go func() { result <- s.join(join, done, saved, req.JoinToken, availability, stayUnreachable) }()
	timer := time.NewTimer(activateTimeout)
	defer timer.Stop()
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
	case <-timer.C:
	}
	return model.Errorf(model.Unavailable,
		`Timeout was reached before node joined. The attempt to join the swarm will continue in the background. `+
			`Use the "docker info" command to see the current swarm status of your node.`)
}

// joinAddresses is like addresses, for a joining node: unless an advertise address is set, it advertises the local
// address from which it reaches the manager.
func (s *membership) joinAddresses(ctx context.Context, req swarm.JoinRequest, remote string) (address.Saved, error) {
	listen := req.ListenAddr
	if listen == "" {
		listen = defaultListen
	}
	advertise := req.AdvertiseAddr
	if advertise == "" && s.cfg.AdvertiseAddr == "" {
		if conn, err := net.DialTimeout("udp", remote, time.Second); err == nil { //nolint:noctx // sends nothing
			if host, _, err := net.SplitHostPort(conn.LocalAddr().String()); err == nil {
				advertise = host
			}
			_ = conn.Close()
		}
	}
	return s.addresses(ctx, listen, advertise, req.DataPathAddr)
}

// join enrolls this node and starts its member. It owns the pending state.
func (s *membership) join(
	ctx context.Context, done chan struct{}, saved address.Saved, token string, availability api.NodeSpec_Availability, stayUnreachable bool,
) error {
	fail := func(err error) error {
		s.cfg.Log.Warn("cannot join the swarm", slog.Any("error", err)) // the client may have stopped waiting
		s.mu.Lock()
		if s.done == done {
			s.state, s.pending, s.cancel = swarm.LocalNodeStateInactive, address.Saved{}, nil
		}
		s.mu.Unlock()
		close(done)
		return errors.Join(err, s.keys.Clear())
	}
	methods := strings.Split(s.cfg.ability(netspec.EncryptionLabel), ",")
	path := enroll.DataPath{Addr: saved.DataPathAddr, Encrypts: slices.Contains(methods, netspec.WireGuardVXLAN)}
	id, err := enroll.Join(ctx, s.cfg.machine(), saved.RemoteAddr, token, path, availability)
	if err != nil {
		return fail(err)
	}
	saved.JoinInProgress = false
	m, err := newMember(s.cfg, s.dir, saved, s.keys, id)
	if err != nil {
		return fail(err)
	}
	if m.creds.Role() == pki.ManagerRole {
		if err := enroll.CheckManager(ctx, m.creds, saved.RemoteAddr); errors.Is(err, enroll.ErrDocker) {
			return fail(fmt.Errorf("%w. Join with the token that `docker swarm join-token worker` shows there, "+
				"and remove what this attempt left: docker node rm %s", err, m.creds.NodeID()))
		}
	}
	// The file that marks the node as a swarm member is written last.
	if err := m.saveJoined(ctx, id); err != nil {
		return fail(errors.Join(err, m.deregister(ctx)))
	}
	if err := saved.Save(s.dir); err != nil {
		return fail(errors.Join(err, m.deregister(ctx)))
	}
	m.remotes.Add(saved.RemoteAddr)
	m.joining.Store(true)
	close(done)
	s.start(m)
	err = s.active(ctx, m)
	if stayUnreachable && unreachable(err) {
		err = s.awaitSession(ctx, m) // it is then a promoted worker, which keeps trying
	}
	m.joining.Store(false)
	if err != nil {
		if ctx.Err() == nil {
			return s.undoJoin(ctx, m, err)
		}
		return err
	}
	s.cfg.Log.Info("joined swarm", slog.String("node_id", m.creds.NodeID()), slog.String("role", m.creds.Role()))
	return nil
}

// awaitSession waits for the member's first session.
func (s *membership) awaitSession(ctx context.Context, m *member) error {
	s.mu.Lock()
	done := s.done
	s.mu.Unlock()
	select {
	case <-m.joined:
		return nil
	case <-done:
		return errLeft()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// saveJoined persists the identity obtained by a join.
func (m *member) saveJoined(ctx context.Context, id keystore.Identity) error {
	if m.creds.Role() != pki.ManagerRole {
		return m.keys.SaveWorker(id)
	}
	return saveManager(ctx, m.keys, id, m.creds, m.saved.RemoteAddr)
}
