package router

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/worker/router/proxy"
	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/jsonlog"
)

// Each service's access log has up to logFiles files of logFileBytes. Up to logQueueBytes wait for a slow disk; further
// entries are dropped.
const logFiles, logFileBytes, logQueueBytes = 2, 5 << 20, 8 << 20

// accessLogs holds an access log for each routed service, in a directory named after its ID, so that a busy service does
// not displace the entries of others.
type accessLogs struct {
	dir string
	log *slog.Logger

	mu      sync.Mutex
	open    map[string]*accessLog // by service ID
	changed chan struct{}         // closed and replaced when a log is opened
	failing sync.Once
}

type accessLog struct {
	*jsonlog.Writer

	closed chan struct{}
}

func newAccessLogs(dir string, log *slog.Logger) *accessLogs {
	return &accessLogs{dir: dir, log: log, open: map[string]*accessLog{}, changed: make(chan struct{})}
}

// path returns the path of a service's log. ok is false if the ID, which a router process or a client may have chosen,
// is not a plain file name.
func (a *accessLogs) path(serviceID string) (path string, ok bool) {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_"
	return filepath.Join(a.dir, serviceID, "access.log"), serviceID != "" && strings.Trim(serviceID, plain) == ""
}

// write appends the entries of a service's activity.
func (a *accessLogs) write(serviceID string, activity *proxy.Activity) {
	if activity == nil {
		return
	}
	entries := make([]jsonlog.Entry, 0, bytes.Count(activity.Log, []byte("\n"))+1)
	for line := range bytes.Lines(activity.Log) {
		stamp, text, _ := bytes.Cut(line, []byte(" "))
		if nanoseconds, err := strconv.ParseInt(string(stamp), 10, 64); err == nil {
			entries = append(entries, jsonlog.Entry{Time: time.Unix(0, nanoseconds), Data: text})
		}
	}
	if activity.Dropped > 0 {
		note := fmt.Appendf(nil, "%d requests were not logged, because the daemon was down or too slow\n", activity.Dropped)
		entries = append(entries, jsonlog.Entry{Time: time.Now(), Stderr: true, Data: note})
	}
	w, err := a.writer(serviceID)
	if err == nil {
		err = w.Write(entries...)
	}
	if err != nil {
		a.failed(err)
	}
}

// failed logs only the first error, so as not to add to a full disk.
func (a *accessLogs) failed(err error) {
	a.failing.Do(func() { a.log.Warn("cannot write an access log of the HTTPS router", slog.Any("error", err)) })
}

func (a *accessLogs) writer(serviceID string) (*accessLog, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if l := a.open[serviceID]; l != nil {
		return l, nil
	}
	path, ok := a.path(serviceID)
	if !ok {
		return nil, fmt.Errorf("invalid service ID %q", serviceID)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return nil, err
	}
	w, err := jsonlog.Open(jsonlog.Config{Path: path, MaxSize: logFileBytes, MaxFiles: logFiles, Buffer: logQueueBytes, OnError: a.failed})
	if err != nil {
		return nil, err
	}
	a.open[serviceID] = &accessLog{Writer: w, closed: make(chan struct{})}
	close(a.changed)
	a.changed = make(chan struct{})
	return a.open[serviceID], nil
}

// retain deletes the logs of all other services.
func (a *accessLogs) retain(services map[string]*proxy.Service) {
	a.mu.Lock()
	defer a.mu.Unlock()
	entries, _ := os.ReadDir(a.dir) // missing until the first request
	for _, e := range entries {
		if services[e.Name()] == nil {
			a.closeLog(e.Name())
			if err := os.RemoveAll(filepath.Join(a.dir, e.Name())); err != nil {
				a.failed(err)
			}
		}
	}
}

func (a *accessLogs) close() {
	a.mu.Lock()
	defer a.mu.Unlock()
	for id := range a.open {
		a.closeLog(id)
	}
}

// closeLog closes a service's log if it is open. Callers hold mu.
func (a *accessLogs) closeLog(serviceID string) {
	if l := a.open[serviceID]; l != nil {
		delete(a.open, serviceID)
		if err := l.Close(); err != nil {
			a.failed(err)
		}
		close(l.closed)
	}
}

// await waits until a service's log is open, and returns a channel that is closed with it.
func (a *accessLogs) await(ctx context.Context, serviceID string) (closed <-chan struct{}, err error) {
	for {
		a.mu.Lock()
		l, changed := a.open[serviceID], a.changed
		a.mu.Unlock()
		if l != nil {
			return l.closed, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// AccessLog reads a service's access log like runtime.Engine reads a container's log. A service without requests has an
// empty log. Following ends when the service loses its routes.
func (r *Router) AccessLog(ctx context.Context, serviceID string, o runtime.LogOptions, each func(runtime.LogLine) error) error {
	path, ok := r.logs.path(serviceID)
	if !ok {
		return nil
	}
	options := jsonlog.Options{Tail: o.Tail}
	if o.Follow {
		var err error
		options.Follow, err = r.logs.await(ctx, serviceID)
		if err != nil {
			return err
		}
	}
	err := jsonlog.ReadFrom(ctx, path, jsonlog.Place(o.From), options, func(e jsonlog.Entry, after jsonlog.Place) error {
		if e.Stderr && !o.Stderr || !e.Stderr && !o.Stdout {
			return nil
		}
		return each(runtime.LogLine{Time: e.Time, Stderr: e.Stderr, Data: e.Data, Place: runtime.LogPlace(after)})
	})
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
