package proxy

import (
	"errors"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"
)

var (
	errNoTask          = errors.New("the service has no ready task")
	errAllTried        = errors.New("all tasks were tried")
	errTooManyHeld     = errors.New("the service has no ready task, and too many requests are waiting for one")
	errTooManyRequests = errors.New("the service has too many requests in flight")
)

// pool is the state of one service that outlives changes of the table.
type pool struct {
	proxy     *Proxy
	members   atomic.Pointer[members]
	requests  meter
	upgraded  atomic.Int64  // the connections among requests
	weighted  atomic.Uint64 // requests that were distributed by weight
	held      atomic.Int64
	passwords *passwords
	recorder  recorder
	tunnels   tunnels

	// The last arguments of configure, guarded by the mutex of the Proxy.
	service  *Service
	networks []string
	buckets  *buckets // for the service's rate limit, or nil
}

// members is an immutable list of ready tasks.
type members struct {
	service  *Service // nil if it was removed
	tasks    []*task
	shares   []share          // nil if all tasks have the same weight
	sessions map[string]*task // by task.session; nil without sticky sessions
	onDemand bool
	replaced chan struct{} // closed when the pool has another list
}

func newPool(p *Proxy) *pool {
	created := &pool{proxy: p, passwords: newPasswords(), recorder: recorder{responses: responses{}}}
	created.tunnels.clients = map[net.Conn]netip.Addr{}
	created.members.Store(&members{replaced: make(chan struct{})})
	return created
}

// configure sets the tasks of a service, which is nil if it was removed. It returns the tasks that it removes.
func (p *pool) configure(s *Service, networks []string) (removed []*task) {
	if s == p.service && slices.Equal(networks, p.networks) {
		return nil
	}
	p.service, p.networks = s, networks
	old := p.members.Load()
	unused := make(map[taskSpec]*task, len(old.tasks))
	for _, t := range old.tasks {
		unused[t.taskSpec] = t
	}
	next := &members{service: s, replaced: make(chan struct{})}
	if s != nil {
		byWeight := map[uint32][]*task{}
		tasks, onDemand := s.backends()
		for _, ready := range tasks {
			if !slices.Contains(networks, ready.Network) {
				continue
			}
			weight := max(ready.Weight, 1)
			ready.Weight = 0 // a task keeps its connections and counters when its weight changes
			spec := taskSpec{Task: ready, protocol: s.Protocol, timeout: s.Timeout}
			t := unused[spec]
			if t == nil {
				t = newTask(p, spec)
			}
			delete(unused, spec)
			next.tasks, byWeight[weight] = append(next.tasks, t), append(byWeight[weight], t)
		}
		next.shares, next.onDemand = newShares(byWeight), onDemand
		if s.Sticky {
			next.sessions = bySession(next.tasks)
		}
		p.buckets = bucketsFor(s.RateLimit, p.buckets)
	}
	p.members.Store(next)
	close(old.replaced)
	p.tunnels.configure(s)
	for _, t := range unused {
		t.remove()
		removed = append(removed, t)
	}
	return removed
}

// enter counts a request as in flight, also if it returns an error because the service has too many.
func (p *pool) enter() error {
	if p.requests.add(1).InFlight-p.upgraded.Load() > int64(p.proxy.opts.Limits.ServiceRequests) {
		return errTooManyRequests
	}
	return nil
}

// acquire selects a task that was not tried yet, and counts a request as in flight to it. If the service has no ready
// task at all, it waits for one. It prefers the task of a sticky session. It also returns the service's
// configuration, with a task and with errMaintenance.
func (p *pool) acquire(x *exchange, tried []*task) (*task, *Service, error) {
	session := x.session()
	for {
		m := p.members.Load()
		if x.getsPage(m.service) {
			return nil, m.service, errMaintenance
		}
		if len(m.tasks) == 0 {
			if err := p.hold(x); err != nil {
				return nil, nil, err
			}
			continue
		}
		t := m.sessions[session]
		if t == nil || t.avoided() || slices.Contains(tried, t) {
			t = p.choose(m, tried)
		}
		if t == nil {
			return nil, nil, errAllTried
		}
		if t.acquire() { // else it was removed just now
			return t, m.service, nil
		}
	}
}

// choose returns a task of the share whose turn it is. Repeated requests, and those for a share whose tasks cannot be
// reached, go to any task.
func (p *pool) choose(m *members, tried []*task) *task {
	if m.shares != nil && len(tried) == 0 {
		if t := choose(shareOf(m.shares, p.weighted.Add(1)), nil); !t.avoided() {
			return t
		}
	}
	return choose(m.tasks, tried)
}

// awaited reports whether requests are held for an on-demand service.
func (p *pool) awaited() bool {
	m := p.members.Load()
	return m.onDemand && len(m.tasks) == 0 && p.held.Load() > 0
}

// hold waits until the service has a ready task, or is in maintenance for the request.
func (p *pool) hold(x *exchange) error {
	ctx := x.r.Context()
	defer p.held.Add(-1)
	if p.held.Add(1) > int64(p.proxy.opts.Limits.Held) {
		return errTooManyHeld
	}
	timeout := holdTimeout
	if p.members.Load().onDemand {
		timeout = wakeTimeout
		p.proxy.notify()
	}
	late := time.NewTimer(timeout)
	defer late.Stop()
	for {
		m := p.members.Load()
		if len(m.tasks) > 0 || x.getsPage(m.service) {
			return nil
		}
		select {
		case <-m.replaced:
		case <-late.C:
			return errNoTask
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// choose returns the less loaded of two random tasks that were not tried; nil if all were. It passes over the tasks
// that are avoided, unless no other is left.
func choose(tasks, tried []*task) *task {
	if len(tried) == 0 {
		if a, b := randomPair(tasks); !a.avoided() && !b.avoided() {
			return lessLoaded(a, b)
		}
	}
	untried := slices.DeleteFunc(slices.Clone(tasks), func(t *task) bool { return slices.Contains(tried, t) })
	if preferred := slices.DeleteFunc(slices.Clone(untried), (*task).avoided); len(preferred) > 0 {
		return lessLoaded(randomPair(preferred))
	}
	if len(untried) == 0 {
		return nil
	}
	return lessLoaded(randomPair(untried))
}

// randomPair returns two different tasks, or the only one twice.
func randomPair(tasks []*task) (a, b *task) {
	n := len(tasks)
	if n == 1 {
		return tasks[0], tasks[0]
	}
	i := rand.IntN(n)
	return tasks[i], tasks[(i+1+rand.IntN(n-1))%n]
}

func lessLoaded(a, b *task) *task {
	if b.inFlight.Load() < a.inFlight.Load() {
		return b
	}
	return a
}
