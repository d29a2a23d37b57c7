package forwarder

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/worker/runtime/jsonlog"
)

// Sender delivers lines to one log server, and retries until the server takes them. Fault may be called from any
// goroutine, the other methods from one.
type Sender struct {
	open   func() (target, error)
	log    *slog.Logger
	retry  *backoff.Backoff
	target target // nil before the first line

	mu    sync.Mutex
	fault error
}

func newSender(log *slog.Logger, open func() (target, error)) *Sender {
	return &Sender{open: open, log: log, retry: backoff.New(backoff.Policy{First: 500 * time.Millisecond, Max: 30 * time.Second, Jitter: 0.2})}
}

// NewSender returns a Sender for a log of the daemon itself. Its name takes the place of a container's, and is the
// default tag. Over TCP, a line counts as sent only when the server's host has acknowledged it. [Check] must have
// accepted the options.
func NewSender(cfg Config, name, driver string, options map[string]string) *Sender {
	l := Log{Origin: Origin{jsonlog.Source{ID: name, Name: name}}, Driver: driver, Options: options}
	return newSender(cfg.Log, func() (target, error) {
		t, err := New(cfg).open(l)
		if err == nil {
			t.requireAcks()
		}
		return t, err
	})
}

// Send returns when the server has taken a line, or ctx ends.
func (s *Sender) Send(ctx context.Context, at time.Time, line []byte) error {
	return s.deliver(ctx, message{Entry: jsonlog.Entry{Time: at, Data: line}})
}

// Fault returns why the server does not accept lines; nil if it does.
func (s *Sender) Fault() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.fault
}

// Close closes the connection to the server.
func (s *Sender) Close() {
	if s.target != nil {
		s.target.close()
	}
}

func (s *Sender) deliver(ctx context.Context, m message) error {
	for {
		err := s.try(ctx, m)
		if err != nil || s.retry.Failures() > 0 {
			s.mu.Lock()
			s.fault = err
			s.mu.Unlock()
		}
		if err == nil {
			if s.retry.Failures() > 0 {
				s.log.LogAttrs(ctx, slog.LevelInfo, "log server is accepting lines again")
			}
			s.retry.Reset()
			return nil
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if s.retry.Failures() == 0 {
			s.log.LogAttrs(ctx, slog.LevelWarn, "cannot send log, trying again; it is buffered on the node", slog.Any("error", err))
		}
		if err := s.retry.Wait(ctx); err != nil {
			return err
		}
	}
}

func (s *Sender) try(ctx context.Context, m message) (err error) {
	if s.target == nil {
		s.target, err = s.open()
		if err != nil {
			s.target = nil // not an interface with a nil pointer
			return err
		}
	}
	return s.target.send(ctx, m)
}
