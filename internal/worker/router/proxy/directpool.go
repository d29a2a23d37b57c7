package proxy

import (
	"container/list"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

// directPools holds the pools of one task. The zero value is ready to use.
type directPools struct {
	mu     sync.Mutex
	byPort map[string]*directPool // never shrinks: connections in use return to their pool
}

// pool returns the pool for the port of a route's authority. Its server name matters only with TLS.
func (s *directPools) pool(t *task, authority string) *directPool {
	port := authority[strings.LastIndexByte(authority, ':')+1:]
	s.mu.Lock()
	defer s.mu.Unlock()
	p := s.byPort[port]
	if p == nil {
		if s.byPort == nil {
			s.byPort = map[string]*directPool{}
		}
		p = &directPool{task: t, authority: authority}
		s.byPort[port] = p
	}
	return p
}

func (s *directPools) closeIdle() {
	s.mu.Lock()
	pools := slices.Collect(maps.Values(s.byPort))
	s.mu.Unlock()
	for _, p := range pools {
		for c := p.take(); c != nil; c = p.take() {
			c.close()
		}
	}
}

// directPool holds the idle connections to one port of a task for direct requests.
type directPool struct {
	task      *task
	authority string

	mu       sync.Mutex
	idle     []*directConn // oldest first; empty while a request waits
	waiting  list.List     // a chan *directConn for each request that waits for a new connection, oldest first
	expiring bool          // a call of expire is scheduled
}

// take returns the connection that was used last, or nil.
func (p *directPool) take() *directConn {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.takeLocked()
}

func (p *directPool) takeLocked() *directConn {
	n := len(p.idle)
	if n == 0 {
		return nil
	}
	c := p.idle[n-1]
	p.idle = slices.Delete(p.idle, n-1, n)
	return c
}

// takeOrWait returns an idle connection, or else queues freed, which needs a buffer, for one that becomes free. Both
// happen under one lock, so that none is missed. The caller passes waiter to stopWaiting.
func (p *directPool) takeOrWait(freed chan *directConn) (c *directConn, waiter *list.Element) {
	p.mu.Lock()
	defer p.mu.Unlock()
	c = p.takeLocked()
	if c != nil {
		return c, nil
	}
	return nil, p.waiting.PushBack(freed)
}

// stopWaiting ends a wait, and passes on a connection that the request was sent but has not received.
func (p *directPool) stopWaiting(waiter *list.Element) {
	p.mu.Lock()
	freed, _ := p.waiting.Remove(waiter).(chan *directConn)
	p.mu.Unlock()
	select {
	case c := <-freed:
		p.put(c)
	default:
	}
}

// dial returns a new connection, or one that another request frees sooner: a task whose listen backlog is full still
// serves those. The attempt outlives the request, so that its result is pooled, or the task is avoided.
func (p *directPool) dial(ctx context.Context) (*directConn, error) {
	freed := make(chan *directConn, 1)
	idle, waiter := p.takeOrWait(freed)
	if idle != nil {
		return idle, nil
	}
	defer p.stopWaiting(waiter)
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
	case c := <-freed:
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
	if !p.keep(c) {
		c.close()
	}
}

// keep gives a connection to the request that has waited longest. Otherwise it adds it to the idle ones, unless there
// are maxPooled or the task takes no direct requests.
func (p *directPool) keep(c *directConn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if waiter := p.waiting.Front(); waiter != nil {
		freed, _ := p.waiting.Remove(waiter).(chan *directConn)
		freed <- c
		return true
	}
	if len(p.idle) == maxPooled || p.task.removed.Load() || p.task.usesTransport() {
		return false
	}
	c.idleSince = time.Now()
	p.idle = append(p.idle, c)
	if !p.expiring {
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
	p.expiring = len(p.idle) > 0
	if p.expiring {
		time.AfterFunc(pooledTimeout-time.Since(p.idle[0].idleSince), p.expire)
	}
	p.mu.Unlock()
	for _, c := range expired {
		c.close()
	}
}
