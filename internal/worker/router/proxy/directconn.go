package proxy

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"os"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/worker/rawsocket"
)

// requestBufferBytes is the size of the largest request that a connection encodes without an allocation.
const requestBufferBytes = 4 << 10

var (
	errStale           = errors.New("the task closed the connection or sent data before the request")
	errResponseHeaders = errors.New("the response's headers are too large")
	errResponseTimeout = fmt.Errorf("timeout awaiting response headers: %w", os.ErrDeadlineExceeded)
)

// directConn is a connection for direct requests. It belongs to one request at a time, or to its pool.
type directConn struct {
	conn   net.Conn
	pool   *directPool
	in     *bufio.Reader    // reads limit
	limit  io.LimitedReader // reads conn
	buffer []byte
	// abort closes the connection and sets cause. Any goroutine may call it.
	abort context.CancelCauseFunc
	cause atomic.Pointer[error]

	reused    bool
	idleSince time.Time
}

func newDirectConn(conn net.Conn, pool *directPool) *directConn {
	c := &directConn{conn: conn, pool: pool, limit: io.LimitedReader{R: conn}, buffer: make([]byte, 0, requestBufferBytes)}
	c.in = bufio.NewReader(&c.limit)
	c.abort = func(cause error) {
		c.cause.CompareAndSwap(nil, &cause)
		go c.close() // the link aborts requests under its mutex, which Close takes
	}
	return c
}

func (c *directConn) close() { _ = c.conn.Close() }

// explain returns the reason for which the connection was aborted, or else err.
func (c *directConn) explain(err error) error {
	if cause := c.cause.Load(); cause != nil {
		return *cause
	}
	return err
}

// dropped reports whether a failed request was ended by the task, and before the first byte of a response.
func (c *directConn) dropped() bool { return c.cause.Load() == nil && c.limit.N == maxHeaderBytes }

// roundTrip writes a request and reads the headers of its response. A timeout of zero means none.
func (c *directConn) roundTrip(out *http.Request, body []byte, timeout time.Duration) (*http.Response, error) {
	if timeout > 0 {
		late := time.AfterFunc(timeout, func() { c.abort(errResponseTimeout) })
		defer func() {
			if !late.Stop() {
				c.abort(errResponseTimeout) // the timer's call may still be pending
			}
		}()
	}
	c.limit.N = maxHeaderBytes
	if err := c.send(appendRequest(c.buffer, out, body)); err != nil {
		return nil, err
	}
	return readResponse(c.in, &c.limit, out)
}

// send writes a request. Nothing reads an idle connection, so it first checks that the task has not closed it, and has not
// sent anything that would be taken for the response. It then returns errStale, and has written nothing.
func (c *directConn) send(request []byte) (err error) {
	tcp, ok := c.conn.(*taskConn)
	if !ok || !c.reused {
		_, err = c.conn.Write(request)
		return err
	}
	// The check takes the place of the unsuccessful read that must precede a wait for the response.
	sent := false
	waitErr := tcp.raw.Read(func(fd uintptr) (done bool) {
		if sent {
			return true
		}
		var unexpected [1]byte
		if _, errno := new(rawsocket.Caller).Receive(fd, unexpected[:], 0, nil); errno != unix.EAGAIN {
			return true
		}
		sent = true
		_, err = tcp.Write(request)
		return err != nil
	})
	if !sent {
		return errStale
	}
	return errors.Join(err, waitErr)
}

// readResponse reads the headers of a response, skipping informational ones. It then lifts the limit, which in reads from.
func readResponse(in *bufio.Reader, limit *io.LimitedReader, out *http.Request) (*http.Response, error) {
	for {
		response, err := http.ReadResponse(in, out)
		switch {
		case err != nil && limit.N == 0:
			return nil, errResponseHeaders
		case err != nil:
			return nil, err
		case response.StatusCode/100 != 1 || response.StatusCode == http.StatusSwitchingProtocols:
			limit.N = math.MaxInt64
			return response, nil
		}
	}
}
