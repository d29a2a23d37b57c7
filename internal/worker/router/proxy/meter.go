package proxy

import (
	"sync"
	"time"
)

// ServiceStats are the counters of one service. Held requests, websockets and event streams count as in flight.
type ServiceStats struct {
	Started  uint64
	InFlight int64 `json:",omitempty"`
	// RequestSeconds is the integral of InFlight over time, so it includes the requests that have not ended.
	RequestSeconds float64
}

// meter counts the requests to one service.
type meter struct {
	mu    sync.Mutex
	stats ServiceStats
	at    time.Time // up to which RequestSeconds is summed
}

// add changes the number of requests in flight by 1, -1 or 0, and returns the counters.
func (m *meter) add(n int64) ServiceStats {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	if m.stats.InFlight > 0 {
		m.stats.RequestSeconds += float64(m.stats.InFlight) * now.Sub(m.at).Seconds()
	}
	m.at = now
	m.stats.InFlight += n
	m.stats.Started += uint64(max(n, 0))
	return m.stats
}

func (m *meter) read() ServiceStats { return m.add(0) }
