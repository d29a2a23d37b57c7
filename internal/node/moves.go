package node

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/cluster"
	"github.com/skep-dev/skep/internal/node/address"
	"github.com/skep-dev/skep/internal/node/discovery"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// This file keeps a node's addresses current. An address that was the only one of its interface follows that
// interface. Others, such as the address of a NAT, change only by the daemon's --advertise-addr.

// errMoved ends a member whose addresses have changed, so that it starts again with the new ones.
var errMoved = errors.New("this node's address has changed")

// currentAddresses returns the state with the node's current addresses, and saves it if they changed.
func (s *membership) currentAddresses(ctx context.Context, saved address.Saved) (address.Saved, error) {
	if s.cfg.Network != nil { // the addresses are not this machine's
		return saved, nil
	}
	links, err := address.SystemLinks()
	if err != nil {
		return saved, err
	}
	now, configured := saved.Followed(links), s.cfg.AdvertiseAddr
	changed := now.Origins.Configured != configured
	if saved.Origins == nil { // written before Skep 0.7.0, where the flag was only a default
		changed = !address.HasAddress(links, address.HostAddr(saved.IP()))
	}
	wanted := ""
	switch {
	case changed && configured != "":
		wanted = configured
	case !address.HostAddr(now.AdvertiseAddr).IsValid() && !address.HasAddress(links, address.HostAddr(now.LocalAddr)):
		wanted = now.AdvertiseAddr // a DNS name, which may now resolve to another address
	}
	if wanted != "" {
		if to, err := address.Advertise(ctx, links, wanted,
			netip.AddrPortFrom(netip.IPv4Unspecified(), address.Port(now.AdvertiseAddr))); err != nil {
			s.cfg.Log.Error("cannot use the address to advertise; keeping the former one", slog.String("addr", wanted), slog.Any("error", err))
			configured = now.Origins.Configured // tried again at the next start
		} else {
			now = now.Advertising(links, to).Followed(links)
		}
	}
	now.Origins.Configured = configured
	if now.Checksum() != saved.Checksum() {
		s.cfg.Log.Warn("this node's address has changed", slog.String("former", saved.IP()),
			slog.String("advertise_addr", now.AdvertiseAddr), slog.String("listen_addr", now.ListenAddr))
	} else if had := saved.Origins; had != nil && had.Configured == configured && maps.Equal(had.Interfaces, now.Origins.Interfaces) {
		return now, nil
	}
	if err := now.Save(s.dir); err != nil { // for example a full disk; the next start derives the same addresses
		s.cfg.Log.Warn("cannot record this node's addresses", slog.Any("error", err))
	}
	return now, nil
}

// watchEvery is how often a node checks that it still has its addresses.
const watchEvery = 2 * time.Second

// watchAddresses returns errMoved when an address of the node has changed, and nil when ctx ends.
func (m *member) watchAddresses(ctx context.Context) error {
	if m.cfg.Network != nil || m.saved.Origins == nil || len(m.saved.Origins.Interfaces) == 0 {
		return nil
	}
	for backoff.Sleep(ctx, watchEvery) == nil {
		if !lacksAny(m.saved.Origins.Interfaces) {
			continue // listing the addresses by interface costs much more
		}
		if links, err := address.SystemLinks(); err == nil && m.saved.Followed(links).Checksum() != m.saved.Checksum() {
			return errMoved
		}
	}
	return nil
}

// lacksAny reports whether the host has lost any of the addresses that are the keys of addrs.
func lacksAny(addrs map[string]string) bool {
	all, err := net.InterfaceAddrs()
	if err != nil {
		return false
	}
	for addr := range addrs {
		if !slices.ContainsFunc(all, func(a net.Addr) bool { return strings.HasPrefix(a.String(), addr+"/") }) {
			return true
		}
	}
	return false
}

// findTimeout bounds the check of a candidate manager address.
const findTimeout = 5 * time.Second

// FindManager implements dockerapi.Swarm.
func (s *membership) FindManager(ctx context.Context, addr string) (string, error) {
	if err := address.CheckRemotes([]string{addr}); err != nil {
		return "", err
	}
	m := s.current()
	if m == nil {
		return "", cluster.NotManager(s.Status().LocalNodeState, true, "")
	}
	if _, _, err := address.SplitHostPort(addr); err != nil {
		return "", err
	}
	addr = address.WithDefaultPort(addr)
	ctx, cancel := context.WithTimeout(ctx, findTimeout)
	defer cancel()
	nodeID, err := m.identify(ctx, addr)
	switch {
	case err != nil:
		return "", model.Errorf(model.Unavailable, "no manager of this swarm answers at %s: check the address, and TCP port %d: %w",
			addr, address.Port(addr), err)
	case nodeID == m.creds.NodeID():
		return "", model.Errorf(model.Invalid, "%s is this node: give the address of another manager", addr)
	}
	m.remotes.Prefer(discovery.Manager{NodeID: nodeID, Addr: addr})
	if role := m.manager.Load(); role != nil && role.isReady() {
		err = role.replica.Locate(ctx, addr)
	}
	return nodeID, err
}

// locateManagers makes a manager without a leader try the addresses that this node knows and raft does not, such as one
// given to `skep net find` before a restart. It returns when ctx ends.
func (m *member) locateManagers(ctx context.Context, raft *replica.Replica) {
	for {
		_, changed := raft.Leading()
		var again <-chan time.Time
		if _, _, led := raft.Leader(); !led {
			again = time.After(watchEvery)
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
			continue
		case <-again:
		}
		for _, rm := range raft.Members() {
			for _, k := range m.remotes.List() {
				if k.NodeID == rm.GetNodeId() && k.Addr != rm.GetAddr() && rm.GetStatus().GetReachability() != api.RaftMemberStatus_REACHABLE {
					try, cancel := context.WithTimeout(ctx, findTimeout)
					_ = raft.Locate(try, k.Addr) // this address may be the outdated one
					cancel()
				}
			}
		}
	}
}

// identify returns the node ID of the swarm's manager that answers at addr.
func (m *member) identify(ctx context.Context, addr string) (string, error) {
	conn, err := wire.Dial(m.creds, addr, pki.ManagerRole)
	if err != nil {
		return "", err
	}
	defer conn.Close() //nolint:errcheck // nothing is lost
	// The TLS handshake identifies the peer, whether or not the call is allowed.
	var answered peer.Peer
	_, err = api.NewHealthClient(conn).Check(ctx, &api.HealthCheckRequest{Service: replica.HealthRaft}, grpc.Peer(&answered))
	info, _ := answered.AuthInfo.(credentials.TLSInfo)
	if len(info.State.PeerCertificates) == 0 {
		return "", model.Errorf(model.Unavailable, "%s", status.Convert(err).Message())
	}
	subject := info.State.PeerCertificates[0].Subject
	if !slices.Contains(subject.Organization, m.creds.ClusterID()) {
		return "", model.Errorf(model.Denied, "the manager there belongs to another swarm")
	}
	return subject.CommonName, nil
}
