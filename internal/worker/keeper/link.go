package keeper

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/detached"
	"github.com/skep-dev/skep/internal/platform/process"
)

// link holds the daemon's requests to one keeper process. The Keeper's mutex guards it. The queue is bounded only by
// time: an unresponsive keeper is stopped.
type link struct {
	queue   []outgoing
	ready   chan struct{} // signaled when requests are queued
	waiting map[uint64]chan reply
	last    uint64
	ended   chan struct{}
	// blank is set until this daemon has sent DNS records to the keeper.
	blank bool
}

// outgoing is a request with duplicates of its sockets, because the originals may be closed before it is sent.
type outgoing struct {
	*request

	files []int
}

func newLink() *link {
	return &link{ready: make(chan struct{}, 1), waiting: map[uint64]chan reply{}, ended: make(chan struct{})}
}

// put queues a request with its sockets, and returns the channel for its reply.
func (l *link) put(r *request, files ...int) <-chan reply {
	l.last++
	r.ID = l.last
	done := make(chan reply, 1)
	l.waiting[r.ID] = done
	l.queue = append(l.queue, outgoing{r, files})
	select {
	case l.ready <- struct{}{}:
	default:
	}
	return done
}

// duplicates returns copies of sockets.
func duplicates(s sockets) ([]int, error) {
	var out []int
	for _, fd := range s.files() {
		own, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0)
		if err != nil {
			return nil, errors.Join(fmt.Errorf("copy socket: %w", err), detached.CloseAll(out))
		}
		out = append(out, own)
	}
	return out, nil
}

// call sends a request to the keeper and returns its reply. It waits until a keeper is running.
func (k *Keeper) call(ctx context.Context, r *request) (reply, error) {
	for {
		k.mu.Lock()
		l, linked := k.link, k.linked
		var done <-chan reply
		if l != nil {
			again := *r
			done = l.put(&again)
		}
		k.mu.Unlock()
		if l == nil {
			select {
			case <-linked:
				continue
			case <-ctx.Done():
				return reply{}, fmt.Errorf("skep-keeper is not running: %w", ctx.Err())
			}
		}
		select {
		case r := <-done:
			if r.Error != "" {
				return r, errors.New(r.Error)
			}
			return r, nil
		case <-l.ended:
		case <-ctx.Done():
			return reply{}, fmt.Errorf("skep-keeper does not respond: %w", ctx.Err())
		}
	}
}

// Run keeps a keeper process running while there is work for it, until ctx is done. The keeper outlives Run.
func (k *Keeper) Run(ctx context.Context) error {
	if k.here != nil {
		<-ctx.Done()
		return nil
	}
	k.mu.Lock()
	for id, h := range k.sandboxes {
		if !h.claimed { // its container is gone
			delete(k.sandboxes, id)
			_ = h.close()
		}
	}
	if k.found != nil || len(k.sandboxes)+len(k.leases) > 0 {
		k.wake()
	}
	k.mu.Unlock()
	retry := backoff.New(backoff.Policy{First: time.Millisecond, Max: askEvery, Growth: 4, Good: askEvery})
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-k.work:
		}
		err := k.serve(ctx)
		if ctx.Err() != nil {
			return nil //nolint:nilerr // shutdown was requested
		}
		k.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "skep-keeper exited; restarting it", slog.Any("error", err))
		k.mu.Lock()
		k.wake()
		k.mu.Unlock()
		if retry.Wait(ctx) != nil {
			return nil //nolint:nilerr // shutdown was requested
		}
	}
}

// serve finds or starts a keeper, sends it the full state, and then sends requests until the connection ends.
func (k *Keeper) serve(ctx context.Context) error {
	l := newLink()
	k.mu.Lock()
	err := k.everything(l)
	told := l.put(&request{})
	k.link = l
	close(k.linked)
	k.linked = make(chan struct{})
	k.mu.Unlock()
	defer k.unlink(l)
	if err != nil {
		return err
	}
	old := k.found
	k.found = nil
	c := old
	if old == nil || !detached.Runs(old, k.cfg.Program[0]) {
		c, err = k.start(ctx)
		if err != nil {
			if old == nil {
				return err
			}
			k.cfg.Log.LogAttrs(ctx, slog.LevelError, "the new skep-keeper does not start; the previous version keeps serving DNS",
				slog.Any("error", err))
			c = old
		}
	}
	defer c.Close() //nolint:errcheck // the keeper notices
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()
	ended := make(chan error, 2)
	go func() { ended <- k.write(ctx, l, c) }()
	go func() { ended <- k.read(l, c) }()
	if old != nil && old != c {
		select { // both serve until the new one has the full state
		case <-told:
		case <-l.ended:
		case err = <-ended:
			ended <- err
		}
		_ = detached.Send(old, request{End: true}) // it also exits once its socket is replaced
		_ = old.Close()
	}
	err = k.watch(ctx, l, ended)
	_ = c.Close()
	return err
}

// unlink closes a link; pending requests get no reply.
func (k *Keeper) unlink(l *link) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, o := range l.queue {
		_ = detached.CloseAll(o.files)
	}
	l.queue = nil
	k.link = nil
	close(l.ended)
}

// watch returns when the connection breaks or the keeper fails a health check.
func (k *Keeper) watch(ctx context.Context, l *link, ended <-chan error) error {
	tick := time.NewTicker(askEvery)
	defer tick.Stop()
	var asked <-chan reply
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case err := <-ended:
			return err
		case <-tick.C:
			if asked != nil {
				return errors.Join(errors.New("it does not answer"), detached.End(ctx, k.cfg.Socket))
			}
			k.mu.Lock()
			asked = l.put(&request{})
			k.mu.Unlock()
		case <-asked:
			asked = nil
		}
	}
}

// write sends what is queued.
func (k *Keeper) write(ctx context.Context, l *link, c *net.UnixConn) error {
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-l.ended:
			return nil
		case <-l.ready:
		}
		k.mu.Lock()
		queue := l.queue
		l.queue = nil
		k.mu.Unlock()
		for i, o := range queue {
			err := detached.Send(c, o.request, o.files...)
			_ = detached.CloseAll(o.files)
			if err != nil {
				for _, o := range queue[i+1:] {
					_ = detached.CloseAll(o.files)
				}
				return err
			}
		}
	}
}

// read delivers replies to the waiting callers.
func (k *Keeper) read(l *link, c *net.UnixConn) error {
	for {
		var r reply
		files, err := detached.Receive(c, &r)
		if err != nil {
			return err
		}
		_ = detached.CloseAll(files) // none are expected
		if r.Error != "" {
			k.cfg.Log.Warn("skep-keeper reported an error", slog.String("error", r.Error))
		}
		k.mu.Lock()
		done := l.waiting[r.ID]
		delete(l.waiting, r.ID)
		k.mu.Unlock()
		if done != nil {
			done <- r
		}
	}
}

// start starts a keeper in the host's network namespace.
func (k *Keeper) start(ctx context.Context) (*net.UnixConn, error) {
	p := k.cfg.Program
	return detached.Start(ctx, process.Command{
		Path: p[0], Args: append(p[1:len(p):len(p)], k.cfg.Socket), Dir: "/", Log: k.cfg.LogFile,
		Env:   []string{}, // the daemon's environment may contain secrets
		Enter: func() error { return unix.Setns(k.space, unix.CLONE_NEWNET) },
	}, k.cfg.Socket)
}
