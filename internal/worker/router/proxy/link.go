package proxy

import (
	"context"
	"errors"
	"net"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

var errUnreachable = errors.New("the task's node does not respond")

// link watches the pooled connections to one task for a node that has stopped responding. The kernel of a slow task
// still acknowledges packets. TCP_USER_TIMEOUT would not do: it also ends an upload that the task has not read yet.
type link struct {
	// failOver is called while the node is unreachable. It reports whether another task can take the requests.
	failOver func() bool

	mu       sync.Mutex
	conns    map[*taskConn]struct{}
	waiting  map[*context.CancelCauseFunc]struct{} // the repeatable requests that have no response yet
	watching bool
}

// taskConn is a pooled connection to a task.
type taskConn struct {
	net.Conn // not the *net.TCPConn, whose ReadFrom would bypass Write

	raw  syscall.RawConn
	link *link
}

// add returns a connection that the link watches until it is closed.
func (l *link) add(c net.Conn) net.Conn {
	tcp, _ := c.(*net.TCPConn)
	if tcp == nil {
		return c
	}
	_ = tcp.SetKeepAliveConfig(net.KeepAliveConfig{ // without it, a silent task may look unreachable
		Enable: true, Idle: keepAliveIdle, Interval: checkInterval, Count: int(progressTimeout / checkInterval),
	})
	raw, _ := tcp.SyscallConn() // fails only for the zero value
	watched := &taskConn{newSocket(c), raw, l}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.conns[watched] = struct{}{}
	if !l.watching {
		l.watching = true
		time.AfterFunc(checkInterval, l.check)
	}
	return watched
}

// await registers a request that is canceled with errUnreachable, unless done is called first.
func (l *link) await(cancel *context.CancelCauseFunc) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.waiting[cancel] = struct{}{}
}

func (l *link) done(cancel *context.CancelCauseFunc) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.waiting, cancel)
}

// check runs every checkInterval while there are connections.
func (l *link) check() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.watching = len(l.conns) > 0
	if !l.watching {
		return
	}
	unreachable := true
	for c := range l.conns {
		silence, unanswered := c.silence()
		unreachable = unreachable && silence >= unreachableAfter
		if unanswered && silence >= progressTimeout {
			_ = c.Conn.Close() // the transport then calls Close
		}
	}
	if unreachable && len(l.waiting) > 0 && l.failOver() {
		for cancel := range l.waiting {
			(*cancel)(errUnreachable)
		}
	}
	time.AfterFunc(checkInterval, l.check)
}

// silence returns the time since the last packet from the task, and whether several have been sent in vain since then.
func (c *taskConn) silence() (d time.Duration, unanswered bool) {
	_ = c.raw.Control(func(fd uintptr) { // fails only for a closed connection
		if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			d, unanswered = time.Duration(min(info.Last_ack_recv, info.Last_data_recv))*time.Millisecond, max(info.Retransmits, info.Probes) > 1
		}
	})
	return d, unanswered
}

// Write discards what a task has closed the connection on. The transport would report that error in place of a response
// that the task has sent before, as one does that refuses an upload. Without a response, the read fails.
func (c *taskConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if errors.Is(err, syscall.EPIPE) || errors.Is(err, syscall.ECONNRESET) {
		return len(p), nil
	}
	return n, err
}

func (c *taskConn) Close() error {
	c.link.mu.Lock()
	delete(c.link.conns, c)
	c.link.mu.Unlock()
	return c.Conn.Close()
}
