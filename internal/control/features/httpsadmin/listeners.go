package httpsadmin

import (
	"context"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/core/https/routes"
	"github.com/skep-dev/skep/internal/core/status/health"
	"github.com/skep-dev/skep/internal/core/store"
)

const probeTimeout = time.Second

// listeners warns of routing nodes that accept connections at ports which the router is about to take. It misses
// programs behind a firewall or on other addresses; the node reports those when its router starts.
func (h *Server) listeners(ctx context.Context, s *store.Snapshot, ports []uint32) (warnings []string) {
	if h.Dial == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	routing := routes.Routing(routes.Settings().Get(s))
	var probes sync.WaitGroup
	var mu sync.Mutex
	taken := map[uint32][]string{}
	for n := range s.Nodes() {
		if !routing(n) || n.GetStatus().GetAddr() == "" {
			continue
		}
		for _, port := range ports {
			probes.Go(func() {
				conn, err := h.Dial(ctx, net.JoinHostPort(n.GetStatus().GetAddr(), fmt.Sprint(port)))
				if err != nil {
					return
				}
				_ = conn.Close()
				mu.Lock()
				defer mu.Unlock()
				taken[port] = append(taken[port], n.GetDescription().GetHostname())
			})
		}
	}
	probes.Wait()
	for _, port := range ports {
		if len(taken[port]) > 0 {
			warnings = append(warnings, fmt.Sprintf("another program listens on port %d of %s: stop it, or choose other ports or nodes",
				port, health.FewOf(taken[port])))
		}
	}
	return warnings
}
