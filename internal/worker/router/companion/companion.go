// Package companion is the process skep-router: it drops its privileges, runs a proxy.Proxy, and serves the daemon on a
// control socket. It also defines the messages on that socket; package router is the daemon's side.
//
// One goroutine, that of Run, owns the listeners and the connection to the daemon. The process keeps serving its last
// configuration while no daemon is connected.
package companion

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/platform/detached"
	"github.com/skep-dev/skep/internal/platform/memory"
	"github.com/skep-dev/skep/internal/worker/router/proxy"
)

const (
	// retireTimeout is how long a replaced router keeps its connections.
	retireTimeout = time.Hour
	// reportDelay batches activity into one Status.
	reportDelay = 50 * time.Millisecond
)

// Run runs the router with its control socket at the given path. The socket's directory becomes the root directory, so
// it must hold nothing else but sockets and must be searchable by all users. Run returns when ctx is done, when the
// socket is removed, or when a retired router has finished.
func Run(ctx context.Context, socket string, log *slog.Logger) error {
	control, err := detached.Listen(socket)
	if err != nil {
		return err
	}
	defer control.Close() //nolint:errcheck // the process ends
	if err := confine(filepath.Dir(socket)); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	removed, err := detached.Removed(ctx, "/"+filepath.Base(socket))
	if err != nil {
		return err
	}
	var files unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &files); err != nil {
		return fmt.Errorf("read the limit on open files: %w", err)
	}
	s := &server{log: log, calls: make(chan call), handovers: make(chan handover, maxHandovers)}
	s.proxy = proxy.New(proxy.Options{Limits: proxy.DefaultLimits(files.Cur), HandOver: s.queueHandover, Log: log})
	go memory.Spare(ctx)
	go s.acceptDaemons(control)
	failed := make(chan error, 1)
	go func() { failed <- s.proxy.Run(ctx) }()
	var report <-chan time.Time
	for {
		select {
		case c := <-s.calls:
			s.handle(c)
		case h := <-s.handovers:
			s.handOver(h)
		case <-s.proxy.Changed():
			if report == nil {
				report = time.After(reportDelay)
			}
		case <-report:
			report = nil
			s.send(Status{})
		case <-s.finished:
			s.send(Status{})
			return nil
		case <-s.overdue:
			return nil
		case <-removed:
			return nil
		case err := <-failed:
			return err
		}
	}
}

// server is the state of Run.
type server struct {
	proxy *proxy.Proxy
	log   *slog.Logger
	calls chan call
	// handovers are the connections for the web UI that wait for Run.
	handovers chan handover

	daemon    *net.UnixConn // sent the last request; nil if it is gone
	listeners []listener
	accepting sync.WaitGroup
	// finished and overdue are nil until the router retires.
	finished <-chan struct{}
	overdue  <-chan time.Time
}

// listener is a listening socket. file is a duplicate to pass to a new daemon.
type listener struct {
	net.Listener

	file *os.File
	fd   int
}

// call is a request with its sockets. A nil Request means that the connection has ended.
type call struct {
	*Request

	from  *net.UnixConn
	files []int
}

func (s *server) acceptDaemons(control *net.UnixListener) {
	for {
		c, err := control.AcceptUnix()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // no descriptor is free
			time.Sleep(reportDelay)
			continue
		}
		go s.readDaemon(c)
	}
}

func (s *server) readDaemon(c *net.UnixConn) {
	for {
		r := new(Request)
		files, err := detached.Receive(c, r)
		if err != nil {
			_ = c.Close()
			s.calls <- call{from: c}
			return
		}
		s.calls <- call{Request: r, from: c, files: files}
	}
}

func (s *server) handle(c call) {
	if c.Request == nil {
		if s.daemon == c.from {
			s.daemon = nil
		}
		return
	}
	s.daemon = c.from
	if c.Update != nil {
		s.proxy.Update(*c.Update)
	}
	if c.Listen || c.Retire {
		s.listen(c.files)
	}
	if c.Retire && s.finished == nil {
		s.finished, s.overdue = s.proxy.Retire(), time.After(retireTimeout)
	}
	reply := Status{Reply: true}
	var files []int
	if c.Recover {
		reply.Config = new(s.proxy.Snapshot())
		for _, l := range s.listeners {
			files = append(files, l.fd)
		}
	}
	if c.Tasks {
		reply.Tasks, reply.Services = s.proxy.Tasks(), s.proxy.Services()
	}
	reply.Responses = s.proxy.Responses(c.Responses)
	s.send(reply, files...)
}

// listen replaces the listeners. No connection is lost in between, because the daemon keeps the sockets open.
func (s *server) listen(files []int) {
	for _, l := range s.listeners {
		_, _ = l.Close(), l.file.Close()
	}
	s.accepting.Wait()
	s.listeners = nil
	for _, fd := range files {
		file := os.NewFile(uintptr(fd), "listener")
		l, err := net.FileListener(file)
		if err != nil {
			s.log.Error("cannot use a listening socket", slog.Any("error", err))
			_ = file.Close()
			continue
		}
		s.listeners = append(s.listeners, listener{Listener: l, file: file, fd: fd})
		s.accepting.Go(func() { s.proxy.Accept(l) })
	}
}

// send completes a status and sends it. Without a daemon, the activity stays in the proxy for the next one.
func (s *server) send(status Status, files ...int) {
	if s.daemon == nil {
		return
	}
	status.Report, status.Retired = s.proxy.Report(), s.finished != nil
	s.write(status, files...)
}

func (s *server) write(status Status, files ...int) {
	if err := detached.Send(s.daemon, status, files...); err != nil {
		_ = s.daemon.Close()
		s.daemon = nil
	}
}
