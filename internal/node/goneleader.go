package node

import (
	"context"
	"log/slog"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/replica"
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
	if _, err := api.NewHealthClient(conn).Check(wait, &api.HealthCheckRequest{Service: replica.HealthRaft}); status.Code(err) != codes.DeadlineExceeded {
		return // it answers, or its connection has ended
	}
	r.log.Info("the manager that led does not answer; not waiting for it", slog.String("addr", addr))
	r.mu.Lock()
	if r.conns[addr] == conn {
		delete(r.conns, addr)
	}
	r.mu.Unlock()
	_ = conn.Close() // pending calls fail immediately
}
