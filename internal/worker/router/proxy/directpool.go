package proxy

import (
	"context"
	"slices"
	"sync"
	"time"
)

// directPools holds the pools of one task. The zero value is ready to use.
type directPools struct {
	mu          sync.Mutex
	byAuthority map[string]*directPool
}

func (s *directPools) pool(t *task, authority string) *directPool {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.byAuthority[authority]
	if p == nil {
		if s.byAuthority == nil {
			s.byAuthority = map[string]*directPool{}
		}
		p = &directPool{task: t, authority: authority, freed: make(chan *directConn)}
		s.byAuthority[authority] = p
	}
	return p
}

func (s *directPools) closeIdle() {
	s.mu.Lock()
	pools := s.byAuthority
	s.byAuthority = nil
	s.mu.Unlock()
	for _, p := range pools {
		for c := p.take(); c != nil; c = p.take() {
			c.close()
		}
	}
}

// directPool holds the idle connections to one task for the direct requests of one route's authority.
type directPool struct {
	task      *task
	authority string
	freed     chan *directConn // received from by the requests that wait for a new connection

	mu       sync.Mutex
	idle     []*directConn // oldest first
	expiring bool          // a call of expire is scheduled
}

// take returns the connection that was used last, or nil.
func (p *directPool) take() *directConn {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := len(p.idle)
	if n == 0 {
		return nil
	}
	c := p.idle[n-1]
	p.idle = slices.Delete(p.idle, n-1, n)
	return c
}

// dial returns a new connection, or one that another request frees sooner: a task whose listen backlog is full still
// serves those. The attempt outlives the request, so that its result is pooled, or the task is avoided.
func (p *directPool) dial(ctx context.Context) (*directConn, error) {
	connected, failed, abandoned := make(chan *directConn), make(chan error, 1), make(chan struct{})
	defer close(abandoned)
	go func() {
		conn, err := p.task.dial(context.WithoutCancel(ctx), p.authority, true)
		if err != nil {
			failed <- err
			return
		}
		c := newDirectConn(conn, p)
		select {
		case connected <- c:
		case <-abandoned:
			p.put(c)
		}
	}()
	select {
	case c := <-connected:
		return c, nil
	case c := <-p.freed:
		return c, nil
	case err := <-failed:
		return nil, err
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// put takes over a connection that is ready for a request.
func (p *directPool) put(c *directConn) {
	c.reused = true
	select {
	case p.freed <- c:
	default:
		if !p.keep(c) {
			c.close()
		}
	}
}

// keep adds an idle connection, unless there are maxPooled or the task takes no direct requests.
func (p *directPool) keep(c *directConn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.idle) == maxPooled || p.task.removed.Load() || p.task.usesTransport() {
		return false
	}
	c.idleSince = time.Now()
	if p.idle = append(p.idle, c); !p.expiring {
		p.expiring = true
		time.AfterFunc(pooledTimeout, p.expire)
	}
	return true
}

// expire closes the connections that have been idle for pooledTimeout.
func (p *directPool) expire() {
	p.mu.Lock()
	n := 0
	for n < len(p.idle) && time.Since(p.idle[n].idleSince) >= pooledTimeout {
		n++
	}
	expired := slices.Clone(p.idle[:n])
	p.idle = slices.Delete(p.idle, 0, n)
	if p.expiring = len(p.idle) > 0; p.expiring {
		time.AfterFunc(pooledTimeout-time.Since(p.idle[0].idleSince), p.expire)
	}
	p.mu.Unlock()
	for _, c := range expired {
		c.close()
	}
}
