// Package slowlink is a TCP proxy with the latency and the bandwidth of a long-distance link, for tests and benchmarks.
// It counts connections, bytes and consecutive round trips. It does not model TCP's slow start or packet loss.
package slowlink

import (
	"net"
	"sync"
	"time"
)

// Link connects clients to servers. All its connections share its bandwidth.
type Link struct {
	RTT time.Duration
	// BitsPerSecond is the bandwidth of each direction.
	BitsPerSecond int64

	mu          sync.Mutex
	connections int
	up, down    direction
}

// direction is the state of one direction of a link.
type direction struct {
	bytes     int64
	busyUntil time.Time
	// depth is the longest chain of crossings that has arrived, each sent after the arrival of the one before.
	depth int
}

// Usage is what has crossed a link.
type Usage struct {
	Connections int
	// RoundTrips are those that followed each other, without TCP's handshakes.
	RoundTrips int
	// Sent counts the bytes of clients.
	Sent int64
}

// Measure returns the usage during a call.
func (l *Link) Measure(call func()) Usage {
	time.Sleep(2 * l.RTT) // earlier connections end
	l.mu.Lock()
	l.connections, l.up, l.down = 0, direction{}, direction{}
	l.mu.Unlock()
	call()
	l.mu.Lock()
	defer l.mu.Unlock()
	return Usage{Connections: l.connections, RoundTrips: l.down.depth / 2, Sent: l.up.bytes}
}

// Serve forwards the connections of a listener until that is closed.
func (l *Link) Serve(listener net.Listener, dial func() (net.Conn, error)) {
	for {
		client, err := listener.Accept()
		if err != nil {
			return
		}
		l.mu.Lock()
		l.connections++
		l.mu.Unlock()
		go l.connect(client, dial)
	}
}

func (l *Link) connect(client net.Conn, dial func() (net.Conn, error)) {
	defer client.Close() //nolint:errcheck // both directions have ended
	time.Sleep(l.RTT)    // TCP's handshake
	server, err := dial()
	if err != nil {
		return
	}
	defer server.Close() //nolint:errcheck // both directions have ended
	var both sync.WaitGroup
	both.Go(func() { l.carry(server, client, &l.up, &l.down) })
	both.Go(func() { l.carry(client, server, &l.down, &l.up) })
	both.Wait()
}

// segment is data on its way.
type segment struct {
	data    []byte
	arrives time.Time
	depth   int
}

// carry copies one direction of a connection.
func (l *Link) carry(to, from net.Conn, forth, back *direction) {
	inFlight := make(chan segment, 1024)
	go func() {
		defer close(inFlight)
		for {
			data := make([]byte, 16<<10)
			n, err := from.Read(data)
			if err != nil {
				return
			}
			s := l.send(data[:n], forth, back)
			inFlight <- s
			time.Sleep(time.Until(s.arrives) - l.RTT) // the link's queue is short
		}
	}()
	for s := range inFlight {
		time.Sleep(time.Until(s.arrives))
		l.mu.Lock()
		forth.depth = max(forth.depth, s.depth)
		l.mu.Unlock()
		if _, err := to.Write(s.data); err != nil {
			_ = from.Close() // it ends the loop
		}
	}
	if half, ok := to.(interface{ CloseWrite() error }); ok {
		_ = half.CloseWrite() // the receiver may have gone
	}
}

func (l *Link) send(data []byte, forth, back *direction) segment {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now := time.Now(); forth.busyUntil.Before(now) {
		forth.busyUntil = now
	}
	forth.bytes += int64(len(data))
	forth.busyUntil = forth.busyUntil.Add(time.Duration(int64(len(data)) * 8 * int64(time.Second) / l.BitsPerSecond))
	return segment{data: data, arrives: forth.busyUntil.Add(l.RTT / 2), depth: back.depth + 1}
}
