package keeper

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"sync/atomic"

	"github.com/skep-dev/skep/internal/platform/detached"
)

// Command is the first argument of a program that runs ServeArgs.
const Command = "keeper"

// oomScore makes the keeper one of the OOM killer's last choices: it uses little memory and all containers need it.
const oomScore = "-999"

// ServeArgs runs a keeper with the arguments that a Keeper passes to the program: the path of the control socket. It
// returns when the keeper is no longer needed.
func ServeArgs(ctx context.Context, args []string, log *slog.Logger) error {
	if len(args) != 1 {
		return errors.New("expected arguments: SOCKET")
	}
	if err := os.WriteFile("/proc/self/oom_score_adj", []byte(oomScore), 0o644); err != nil { //nolint:gosec // the kernel's file
		log.LogAttrs(ctx, slog.LevelWarn, "cannot lower the OOM score", slog.Any("error", err))
	}
	space, err := ownSpace()
	if err != nil {
		return err
	}
	s, err := newServer(space, log)
	if err != nil {
		return err
	}
	go s.leases.run(ctx)
	l, err := detached.Listen(args[0])
	if err != nil {
		return err
	}
	defer l.Close() //nolint:errcheck // the process ends
	removed, err := detached.Removed(ctx, args[0])
	if err != nil {
		return err
	}
	ended := make(chan struct{}, 1)
	go s.accept(ctx, l, ended)
	select {
	case <-ctx.Done():
		return nil
	case <-removed:
	case <-ended:
	}
	s.finish()
	return nil
}

// accept serves daemon connections, usually one, until the listener is closed. It signals ended when a daemon asks
// the keeper to exit, or when the last daemon disconnects from an idle keeper.
func (s *server) accept(ctx context.Context, l *net.UnixListener, ended chan<- struct{}) {
	var daemons atomic.Int64
	for {
		c, err := l.AcceptUnix()
		if err != nil {
			return
		}
		daemons.Add(1)
		go func() {
			end, err := s.serveDaemon(c)
			if err != nil {
				s.log.LogAttrs(ctx, slog.LevelInfo, "the daemon is gone", slog.Any("error", err))
			}
			_ = c.Close()
			if left := daemons.Add(-1); end || left == 0 && s.idle() {
				select {
				case ended <- struct{}{}:
				default: // already signaled
				}
			}
		}()
	}
}

// serveDaemon handles a daemon's requests until it disconnects or asks the keeper to exit.
func (s *server) serveDaemon(c *net.UnixConn) (end bool, err error) {
	for {
		var r request
		files, err := detached.Receive(c, &r)
		if err != nil {
			return false, err
		}
		done := reply{ID: r.ID}
		if err := s.handle(&r, files); err != nil {
			s.log.Error("request failed", slog.Any("error", err))
			done.Error = err.Error()
		}
		if r.Tell {
			for _, b := range s.all() {
				if err := detached.Send(c, reply{ID: r.ID, Sandbox: &b.Sandbox}, b.sockets.files()...); err != nil {
					return false, fmt.Errorf("report sandbox %s: %w", b.ID, err)
				}
			}
		}
		if r.End {
			return true, nil
		}
		if r.ID == 0 {
			continue
		}
		done.Leases, done.Answered = s.leases.all(), s.counts.all()
		if err := detached.Send(c, done); err != nil {
			return false, err
		}
	}
}
