package proxy

import (
	"errors"
	"io"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// lingerTimeout is how long the server may discard the rest of an upload after the response.
const lingerTimeout = time.Second

// upload is the body of a client's request. The transport reads it on another goroutine, possibly after the handler has
// returned, when neither the body nor the controller may be used any more.
type upload struct {
	body    io.Reader
	control *http.ResponseController
	limited bool // progressTimeout applies
	stream  bool // it is an HTTP/2 stream

	// started is set by the first read, complete at the end of the body, and broken by any error. stalled is set if that
	// error was the timeout.
	started, complete, broken, stalled atomic.Bool

	reading sync.WaitGroup

	mu       sync.Mutex  // orders the start of a read and its interruption
	finished atomic.Bool // set under mu
}

func newUpload(r *http.Request, control *http.ResponseController, limited bool) *upload {
	_ = control.EnableFullDuplex() // HTTP/2 always is
	u := &upload{body: r.Body, control: control, limited: limited, stream: r.ProtoMajor == 2}
	u.setDeadline(time.Time{})
	return u
}

// allowSilence lifts progressTimeout for an upload, which may be nil. It must precede the first read by a transport.
func (u *upload) allowSilence() {
	if u != nil {
		u.limited = false
	}
}

func (u *upload) Read(p []byte) (int, error) {
	if u.complete.Load() {
		return 0, io.EOF
	}
	if !u.begin() {
		return 0, http.ErrBodyReadAfterClose
	}
	defer u.reading.Done()
	n, err := u.body.Read(p)
	if u.limited {
		u.setDeadline(time.Time{}) // the time that the task takes does not count
	}
	if errors.Is(err, io.EOF) {
		u.complete.Store(true)
	} else if err != nil && !u.finished.Load() {
		u.stalled.Store(errors.Is(err, os.ErrDeadlineExceeded))
		u.broken.Store(true)
	}
	return n, err
}

// begin registers a read, unless the upload is finished.
func (u *upload) begin() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.finished.Load() {
		return false
	}
	u.started.Store(true)
	u.reading.Add(1)
	if u.limited {
		u.setDeadline(time.Now().Add(progressTimeout))
	}
	return true
}

// setDeadline ignores errors: on a closed connection, the read fails as well.
func (u *upload) setDeadline(t time.Time) { _ = u.control.SetReadDeadline(t) }

// Close interrupts a read in progress, for which the transport waits before it reports an error. On HTTP/1, that would
// cancel the request and with it the response. An upload that has not started stays usable for another task.
func (u *upload) Close() error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.stream && u.started.Load() {
		u.interrupt()
	}
	return nil
}

// interrupt ends a read in progress and prevents further ones. Callers hold mu.
func (u *upload) interrupt() {
	if !u.finished.Swap(true) && !u.complete.Load() {
		u.setDeadline(time.Unix(1, 0))
	}
}

// finish ends the upload, which may be nil. The handler must call it before it returns.
func (u *upload) finish() {
	if u == nil {
		return
	}
	u.mu.Lock()
	u.interrupt()
	u.mu.Unlock()
	u.reading.Wait()
	if !u.complete.Load() {
		u.setDeadline(time.Now().Add(lingerTimeout))
	}
}
