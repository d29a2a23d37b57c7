package router

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/platform/detached"
	"github.com/skep-dev/skep/internal/platform/process"
	"github.com/skep-dev/skep/internal/worker/router/companion"
	"github.com/skep-dev/skep/internal/worker/router/proxy"
)

// callTimeout is the time after which a router that does not reply is killed.
const callTimeout = 10 * time.Second

// instance is the connection to one router process.
type instance struct {
	socket  string
	conn    *net.UnixConn
	process process.Process
	replies chan reply
	ended   chan struct{}                    // closed when the connection has ended
	last    atomic.Pointer[companion.Status] // without its activity and configuration
}

// reply is a status with its sockets, which the receiver must close.
type reply struct {
	companion.Status

	files []int
}

// startProcess starts a router in its network namespace and returns its socket's path and a connection to it.
func startProcess(ctx context.Context, program string, cfg Config) (string, *net.UnixConn, error) {
	// The router looks for its socket as an unprivileged user.
	if err := errors.Join(os.MkdirAll(cfg.Dir, 0o700), os.MkdirAll(cfg.ExecDir, 0o700), unix.Chmod(cfg.ExecDir, 0o711)); err != nil {
		return "", nil, err
	}
	socket := filepath.Join(cfg.ExecDir, fmt.Sprintf("%d.sock", time.Now().UnixNano()))
	c, err := detached.Start(ctx, process.Command{
		Path: program, Args: []string{socket}, Dir: "/", Log: cfg.logFile(),
		Env: []string{}, // the daemon's environment may contain secrets
		Enter: func() error {
			ns, err := unix.Open(cfg.Network.RouterNamespace(), unix.O_RDONLY|unix.O_CLOEXEC, 0)
			if err != nil {
				return fmt.Errorf("open network namespace: %w", err)
			}
			return errors.Join(unix.Setns(ns, unix.CLONE_NEWNET), unix.Close(ns), unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0),
				unix.Prctl(unix.PR_CAP_AMBIENT, unix.PR_CAP_AMBIENT_CLEAR_ALL, 0, 0, 0))
		},
	}, socket)
	if err != nil {
		_ = os.Remove(socket) // it may not exist
	}
	return socket, c, err
}

func newInstance(socket string, c *net.UnixConn) (*instance, error) {
	p, err := detached.Peer(c)
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	i := &instance{socket: socket, conn: c, process: p, replies: make(chan reply, 1), ended: make(chan struct{})}
	i.last.Store(new(companion.Status))
	return i, nil
}

// read passes each status to observe and each client's connection to take, and delivers the replies, until the connection
// to the process ends.
func (i *instance) read(observe func(*companion.Status), take func(proxy.Handover, []int)) {
	defer close(i.ended)
	for {
		var r reply
		var err error
		r.files, err = detached.Receive(i.conn, &r.Status)
		if err != nil {
			return
		}
		if r.Handover != nil {
			take(*r.Handover, r.files)
			continue
		}
		last := r.Status
		last.Activity, last.Config, last.Tasks, last.Services, last.Responses = nil, nil, nil, nil, nil
		i.last.Store(&last)
		observe(&r.Status)
		if r.Reply {
			select {
			case i.replies <- r:
				continue
			default: // there was no request
			}
		}
		_ = detached.CloseAll(r.files)
	}
}

// call sends a request and waits for its reply. After an error, the instance must not be called again.
func (i *instance) call(ctx context.Context, r companion.Request, files ...int) (reply, error) {
	defer context.AfterFunc(ctx, func() { _ = i.conn.Close() })()
	if err := errors.Join(i.conn.SetWriteDeadline(time.Now().Add(callTimeout)), detached.Send(i.conn, r, files...)); err != nil {
		return reply{}, err
	}
	late := time.NewTimer(callTimeout)
	defer late.Stop()
	select {
	case r := <-i.replies:
		return r, nil
	case <-i.ended:
		return reply{}, errExited
	case <-late.C:
		return reply{}, errors.New("it does not respond")
	}
}

var errExited = errors.New("it exited")

func (i *instance) exited() bool {
	select {
	case <-i.ended:
		return true
	default:
		return false
	}
}

// in reports whether the process is in a network namespace.
func (i *instance) in(namespace string) bool {
	own, err := os.Stat(fmt.Sprintf("/proc/%d/ns/net", i.process.PID))
	want, wantErr := os.Stat(namespace)
	return err != nil || wantErr != nil || os.SameFile(own, want)
}

// kill ends the process, waits for it and removes its socket.
func (i *instance) kill(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	err := i.process.Kill(ctx)
	if errors.Is(err, process.ErrNotRunning) {
		err = nil
	}
	_, _ = i.conn.Close(), os.Remove(i.socket)
	return err
}
