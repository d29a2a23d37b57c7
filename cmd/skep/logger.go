//go:build linux && !client

package main

import (
	"context"
	"io"
	"log/slog"
	"os"

	"github.com/coreos/go-systemd/v22/journal"

	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/edge/cli/daemonconfig"
)

// logger returns the log that the flags describe. Its level can be changed later.
func logger(d daemonconfig.Daemon, level *slog.LevelVar) (*slog.Logger, error) {
	if err := level.UnmarshalText([]byte(d.LogLevel)); err != nil {
		return nil, model.Errorf(model.Invalid, "--log-level %q must be debug, info, warn or error", d.LogLevel)
	}
	format := func(w io.Writer, o *slog.HandlerOptions) slog.Handler { return slog.NewTextHandler(w, o) }
	switch d.LogFormat {
	case "json":
		format = func(w io.Writer, o *slog.HandlerOptions) slog.Handler { return slog.NewJSONHandler(w, o) }
	case "", "text":
	default:
		return nil, model.Errorf(model.Invalid, "--log-format %q must be text or json", d.LogFormat)
	}
	options := &slog.HandlerOptions{Level: level}
	if toJournal() {
		return slog.New(newJournalHandler(os.Stderr, options, format)), nil
	}
	var out io.Writer = os.Stderr
	if d.BoundLog {
		out = &boundedLog{file: os.Stderr, limit: maxLogFile}
	}
	return slog.New(format(out, options)), nil
}

// toJournal reports whether systemd's journal reads standard error.
func toJournal() bool {
	is, err := journal.StderrIsJournalStream()
	return is && err == nil
}

// journalHandler formats lines for systemd's journal: each begins with its priority, which
// journalctl -p filters on, and has no timestamp, because the journal adds one.
type journalHandler struct {
	debug, info, warn, err slog.Handler // one for each priority
}

func newJournalHandler(out io.Writer, o *slog.HandlerOptions, format func(io.Writer, *slog.HandlerOptions) slog.Handler) *journalHandler {
	options := *o
	options.ReplaceAttr = func(groups []string, a slog.Attr) slog.Attr {
		if len(groups) == 0 && a.Key == slog.TimeKey {
			return slog.Attr{}
		}
		return a
	}
	at := func(priority string) slog.Handler { return format(&prefixed{out: out, prefix: priority}, &options) }
	return &journalHandler{debug: at("<7>"), info: at("<6>"), warn: at("<4>"), err: at("<3>")}
}

func (h *journalHandler) at(level slog.Level) slog.Handler {
	switch {
	case level >= slog.LevelError:
		return h.err
	case level >= slog.LevelWarn:
		return h.warn
	case level >= slog.LevelInfo:
		return h.info
	}
	return h.debug
}

// Enabled implements [slog.Handler].
func (h *journalHandler) Enabled(ctx context.Context, level slog.Level) bool {
	return h.at(level).Enabled(ctx, level)
}

// Handle implements [slog.Handler].
func (h *journalHandler) Handle(ctx context.Context, r slog.Record) error {
	return h.at(r.Level).Handle(ctx, r)
}

// WithAttrs implements [slog.Handler].
func (h *journalHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return h.each(func(o slog.Handler) slog.Handler { return o.WithAttrs(attrs) })
}

// WithGroup implements [slog.Handler].
func (h *journalHandler) WithGroup(name string) slog.Handler {
	return h.each(func(o slog.Handler) slog.Handler { return o.WithGroup(name) })
}

func (h *journalHandler) each(f func(slog.Handler) slog.Handler) *journalHandler {
	return &journalHandler{debug: f(h.debug), info: f(h.info), warn: f(h.warn), err: f(h.err)}
}

// prefixed prepends a prefix to every line, in a single write. Handlers write whole lines.
type prefixed struct {
	out    io.Writer
	prefix string
}

// Write implements [io.Writer].
func (p *prefixed) Write(line []byte) (int, error) {
	n, err := p.out.Write(append([]byte(p.prefix), line...))
	return max(0, n-len(p.prefix)), err
}
