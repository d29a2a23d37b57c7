package node

import (
	"context"
	"log/slog"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/platform/wire"
)

// goneTicks is how many raft ticks a former leader has to respond to a liveness check.
const goneTicks = 2

// leaveGoneLeaders closes the connection to a former leader that does not respond. Its host is down, and
// pending calls would otherwise block until the connection times out.
func (r *managerRole) leaveGoneLeaders(ctx context.Context) {
	led := ""
	for {
		_, changed := r.replica.Leading()
		_, addr, _ := r.replica.Leader()
		if led != "" && led != addr {
			r.leaveIfGone(ctx, led)
		}
		led = addr
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

func (r *managerRole) leaveIfGone(ctx context.Context, addr string) {
	r.mu.Lock()
	conn := r.conns[addr]
	r.mu.Unlock()
	if conn == nil {
		return
	}
	wait, cancel := context.WithTimeout(ctx, goneTicks*r.replica.Tick())
	defer cancel()
	if _, err := api.NewHealthClient(conn).Check(wait,
		&api.HealthCheckRequest{Service: replica.HealthRaft}); status.Code(err) != codes.DeadlineExceeded {
		return // it answers, or its connection has ended
	}
	r.log.Info("the previous leader is not responding; not waiting for it", slog.String("addr", addr))
	r.mu.Lock()
	if r.conns[addr] == conn {
		delete(r.conns, addr)
	}
	r.mu.Unlock()
	_ = conn.Close() // pending calls fail immediately
}

// leader returns a connection to the leader, or nil if this manager is the leader: going through
// the local connection would lose the caller's identity. If there is no leader, it waits up to
// wire.LeaderWait for one.
func (r *managerRole) leader(ctx context.Context) (grpc.ClientConnInterface, error) {
	deadline := time.NewTimer(wire.LeaderWait)
	defer deadline.Stop()
	for {
		leading, changed := r.replica.Leading()
		if leading {
			return nil, nil //nolint:nilnil // nil is the answer "here"
		}
		nodeID, addr, ok := r.replica.Leader()
		if ok && nodeID != r.creds.NodeID() {
			return r.conn(addr)
		}
		select {
		case <-changed:
		case <-deadline.C:
			return nil, model.ErrNoLeader
		case <-ctx.Done():
			return nil, model.ErrNoLeader
		}
	}
}

// conn returns the connection to a manager.
func (r *managerRole) conn(addr string) (*grpc.ClientConn, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if c := r.conns[addr]; c != nil {
		return c, nil
	}
	c, err := wire.Dial(r.creds, addr, pki.ManagerRole)
	if err != nil {
		return nil, err
	}
	r.conns[addr] = c
	return c, nil
}

// route returns the connection through which this node reaches the leader's services.
func (r *managerRole) route() grpc.ClientConnInterface {
	return &wire.Route{Local: r.local.Conn, Leading: r.leading, Leader: r.leader}
}
