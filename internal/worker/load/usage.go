package load

import (
	"context"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/platform/tunnel"
)

// Router is the part of the node's HTTPS router that counts requests.
type Router interface {
	// Usage returns the counters that q selects, or nil if the router does not run or does not respond in time.
	Usage(ctx context.Context, q *skepv1.UsageQuery) []*skepv1.RouterUsage
}

// CPUSource returns the CPU time in seconds that the running tasks of some services have used, by task ID.
type CPUSource func(serviceIDs []string) map[string]float64

// UsageServer returns the handler for the leader's usage queries. It reads the counters when it is asked, and keeps
// nothing. cpu and router may be nil.
func UsageServer(cpu CPUSource, router Router) tunnel.Handler {
	start := time.Now()
	return func(ctx context.Context, c *tunnel.Conn) error {
		q := new(skepv1.UsageQuery)
		if err := receive(c, q); err != nil {
			return err
		}
		answer := new(skepv1.UsageAnswer)
		if router != nil && len(q.GetRoutedServices())+len(q.GetResponseServices()) > 0 {
			answer.Routers = router.Usage(ctx, q)
		}
		if cpu != nil && len(q.GetCpuServices()) > 0 {
			answer.CpuSeconds = cpu(q.GetCpuServices())
		}
		answer.Clock = time.Since(start).Seconds()
		return send(c, answer)
	}
}

// CPUSeconds is a CPUSource.
func (k *Keeper) CPUSeconds(serviceIDs []string) map[string]float64 {
	wanted := make(map[string]bool, len(serviceIDs))
	for _, id := range serviceIDs {
		wanted[id] = true
	}
	r, out := newReader(k.reader.root), map[string]float64{} // k.reader belongs to Run
	for _, c := range k.running() {
		if !wanted[c.ServiceID] {
			continue
		}
		if used := r.cpu(c); used >= 0 {
			out[c.TaskID] = time.Duration(used).Seconds()
		}
	}
	return out
}
