package wire

import (
	"cmp"
	"context"
	"net"
	"sync"

	"google.golang.org/grpc/credentials"
)

// bulkWriteBuffer is how much a connection from Connect writes at once.
const bulkWriteBuffer = 128 << 10

// batching sends all TLS records of one write in one system call. [crypto/tls] makes one for every 16 KB, which limits
// the rate of a bulk transfer.
type batching struct {
	credentials.TransportCredentials
}

// ClientHandshake implements [credentials.TransportCredentials].
func (b batching) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	below := &heldWrites{Conn: raw}
	conn, info, err := b.TransportCredentials.ClientHandshake(ctx, authority, below)
	if err != nil {
		return nil, nil, err
	}
	return batchedConn{conn, below}, info, nil
}

// Clone implements [credentials.TransportCredentials].
func (b batching) Clone() credentials.TransportCredentials {
	return batching{b.TransportCredentials.Clone()}
}

// batchedConn is a TLS connection above a heldWrites.
type batchedConn struct {
	net.Conn

	below *heldWrites
}

func (c batchedConn) Write(p []byte) (int, error) {
	c.below.hold()
	n, err := c.Conn.Write(p)
	err = cmp.Or(err, c.below.release())
	if err != nil {
		return 0, err
	}
	return n, nil
}

// heldWrites collects writes between hold and release.
type heldWrites struct {
	net.Conn

	mu      sync.Mutex
	holding bool
	held    []byte
}

func (h *heldWrites) hold() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.holding = true
}

func (h *heldWrites) Write(p []byte) (int, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.holding {
		return h.Conn.Write(p)
	}
	h.held = append(h.held, p...)
	return len(p), nil
}

func (h *heldWrites) release() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	_, err := h.Conn.Write(h.held)
	h.holding, h.held = false, h.held[:0]
	return err
}
