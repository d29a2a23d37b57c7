package node

import (
	"context"

	"google.golang.org/grpc"

	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/node/discovery"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// connectSession connects to a manager for the agent's session.
func (m *member) connectSession(context.Context) (grpc.ClientConnInterface, func(bool), error) {
	conn, k, done, err := m.connect()
	if err != nil {
		return nil, nil, err
	}
	m.remotes.SetSession(k)
	return conn, func(again bool) {
		if !again { // counts as a failure of the manager, however well the session went
			m.remotes.SetSession(discovery.Manager{})
			m.remotes.Fail(k)
		}
		done()
	}, nil
}

// connectCall connects to a manager for a few calls.
func (m *member) connectCall(context.Context) (grpc.ClientConnInterface, func(), error) {
	conn, _, done, err := m.connect()
	return conn, done, err
}

// connect connects to a manager: the local one if this node is a voting manager that has not lost its leader, otherwise
// a known remote one, which it also returns.
func (m *member) connect() (_ grpc.ClientConnInterface, _ discovery.Manager, done func(), _ error) {
	role := m.manager.Load()
	ready := role != nil && role.isReady()
	m.attempt()
	if ready && role.replica.Votes() && !m.lostLeader(role) {
		return role.route(), discovery.Manager{}, func() {}, nil
	}
	// A non-voting manager may have been demoted, and may not know a leader.
	k, ok := m.remotes.Pick(m.saved.AdvertiseAddr)
	switch {
	case !ok && ready:
		return role.route(), discovery.Manager{}, func() {}, nil
	case !ok:
		return nil, k, nil, model.Errorf(model.Unavailable, "no manager is known; waiting for this node's own")
	}
	conn, err := wire.Dial(m.creds, k.Addr, pki.ManagerRole)
	if err != nil {
		m.remotes.Fail(k)
		return nil, k, nil, err
	}
	return conn, k, func() { _ = conn.Close() }, nil
}

// lostLeader reports whether a manager has no leader but has hints about other managers' addresses.
// The peers that it knows may have been demoted.
func (m *member) lostLeader(role *managerRole) bool {
	_, _, led := role.replica.Leader()
	return !led && len(m.remotes.Hints()) > 0
}
