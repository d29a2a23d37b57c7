package forwarder

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/platform/atomicfile"
	"github.com/skep-dev/skep/internal/platform/backoff"
	"github.com/skep-dev/skep/internal/platform/plugin"
	"github.com/skep-dev/skep/internal/worker/runtime/jsonlog"
)

const (
	// saveEvery is the minimum interval between writes of the log position to disk. Lines sent after the
	// last write are sent again if the daemon is killed.
	saveEvery = time.Second
	// lastWait is how long the removal of a container waits for its log to be sent, and lastTime how long
	// sending the rest continues after that.
	lastWait, lastTime = 2 * time.Second, 30 * time.Second
)

// Config holds the node's local log sockets and the Forwarder's dependencies.
type Config struct {
	// Journal is the socket of systemd's journal; Syslog are the sockets that the local syslog may have.
	Journal string
	Syslog  []string
	// Plugins finds the drivers that are not built in.
	Plugins plugin.Finder
	// Go runs f in a goroutine, with a context that ends when the daemon does.
	Go  func(f func(context.Context))
	Log *slog.Logger
}

// Local returns where systemd and syslog listen on every Linux machine.
func Local() Config {
	return Config{Journal: "/run/systemd/journal/socket", Syslog: []string{"/dev/log", "/var/run/syslog", "/var/run/log"}}
}

// Origin is the container that wrote a log.
type Origin struct {
	jsonlog.Source
}

// Log is a container's log that goes to a server.
type Log struct {
	Origin Origin
	// Driver and Options are the container's; [Check] has accepted them.
	Driver  string
	Options map[string]string
	// Path is the log, as package jsonlog writes it. Place is the file that stores the sent position.
	Path, Place string
	// End returns a channel that closes when the container has written its last line for now.
	End func(context.Context) <-chan struct{}
	// Running reports whether the container may write more. It must not call the Forwarder.
	Running func() bool
}

// Forwarder sends logs. Make it with New.
type Forwarder struct {
	cfg Config

	mu   sync.Mutex
	jobs map[string]*job // by container
}

// New returns a Forwarder, which does nothing before Follow.
func New(cfg Config) *Forwarder { return &Forwarder{cfg: cfg, jobs: map[string]*job{}} }

// job sends one container's log.
type job struct {
	Log
	f    *Forwarder
	log  *slog.Logger
	done chan struct{}
	// reading is closed when the log is open, after which it stays readable without its file.
	reading chan struct{}
	sender  *Sender

	// These belong to run's goroutine.
	place jsonlog.Place
	parts [2]*part // of the line that is being continued, on standard output and error

	mu     sync.Mutex
	saved  time.Time
	gone   bool               // the container's files are removed
	cancel context.CancelFunc // nil before run
}

// target is a log server. It belongs to one goroutine.
type target interface {
	send(context.Context, message) error
	requireAcks()
	close()
}

// message is a line, or a part of one that is longer than an entry.
type message struct {
	jsonlog.Entry
	part *part // nil for a whole line
}

type part struct {
	id      string
	ordinal int
	last    bool
}

// Follow sends a log from its saved position until the container has exited and everything is sent. It does
// nothing for a container that is already followed.
func (f *Forwarder) Follow(l Log) {
	f.mu.Lock()
	defer f.mu.Unlock()
	id := l.Origin.ID
	if f.jobs[id] != nil {
		return
	}
	j := &job{
		Log: l, f: f, done: make(chan struct{}), reading: make(chan struct{}),
		log: f.cfg.Log.With(slog.String("container_id", id), slog.String("log_driver", l.Driver)),
	}
	j.sender = newSender(j.log, func() (target, error) { return f.open(l) })
	f.jobs[id] = j
	f.cfg.Go(j.run)
}

// Remove is called before the files of a container that has ended are removed. It gives the server a
// moment to take the rest of the log.
func (f *Forwarder) Remove(ctx context.Context, id string) {
	f.mu.Lock()
	j := f.jobs[id]
	f.mu.Unlock()
	if j == nil {
		return
	}
	t := time.NewTimer(lastWait)
	defer t.Stop()
	var reading <-chan struct{}
	if _, builtIn := drivers()[j.Driver]; !builtIn { // a plugin never delays a removal
		reading = j.reading
	}
	select {
	case <-j.done:
		return
	case <-reading:
	case <-t.C:
	case <-ctx.Done():
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.gone = true
	if j.cancel != nil { // the open file stays readable after removal
		time.AfterFunc(lastTime, j.cancel)
	}
}

// Fault returns why the server does not accept a container's log; nil if it does, or if the log has no server.
func (f *Forwarder) Fault(id string) error {
	f.mu.Lock()
	j := f.jobs[id]
	f.mu.Unlock()
	if j == nil {
		return nil
	}
	return j.sender.Fault()
}

func (j *job) run(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	j.mu.Lock()
	j.cancel = cancel
	j.mu.Unlock()
	defer close(j.done)
	if text, err := os.ReadFile(j.Place); err == nil && json.Unmarshal(text, &j.place) != nil {
		j.place = jsonlog.Place{} // lines are sent twice rather than not at all
	}
	opened := sync.OnceFunc(func() { close(j.reading) })
	for {
		err := jsonlog.Resume(ctx, j.Path, j.place, j.End(ctx), func(e jsonlog.Entry, at jsonlog.Place) error {
			opened()
			if err := j.sender.deliver(ctx, j.message(e, at)); err != nil {
				return err
			}
			j.place = at
			j.save(false)
			return nil
		}, func() {
			j.log.LogAttrs(ctx, slog.LevelWarn, "log lines were overwritten before the log server received them")
		})
		j.save(true)
		j.f.mu.Lock()
		if ctx.Err() != nil || err == nil && !j.Running() {
			delete(j.f.jobs, j.Origin.ID)
			j.f.mu.Unlock()
			break
		}
		j.f.mu.Unlock()
		if err != nil {
			j.log.LogAttrs(ctx, slog.LevelWarn, "log cannot be read, trying again", slog.Any("error", err))
		}
		_ = backoff.Sleep(ctx, 100*time.Millisecond) // the loop checks ctx
	}
	j.sender.Close()
	if err := context.Cause(ctx); err != nil && j.isGone() {
		j.log.LogAttrs(ctx, slog.LevelWarn, "the last log lines of a removed container were not sent")
	}
}

func (j *job) isGone() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.gone
}

// message finds out whether an entry is a part of a longer line.
func (j *job) message(e jsonlog.Entry, at jsonlog.Place) message {
	stream := 0
	if e.Stderr {
		stream = 1
	}
	before := j.parts[stream]
	open := e.Partial()
	j.parts[stream] = nil
	if before == nil && !open {
		return message{Entry: e}
	}
	p := &part{id: fmt.Sprintf("%s-%d", at.File, at.Offset), ordinal: 1, last: !open}
	if before != nil {
		p.id, p.ordinal = before.id, before.ordinal+1
	}
	if open {
		j.parts[stream] = p
	}
	return message{e, p}
}

// open makes the target of a log. It connects to nothing.
func (f *Forwarder) open(l Log) (target, error) {
	options := map[string]string{"tag": "{{.ID}}"}
	maps.Copy(options, l.Options)
	if options["tag"] == "" {
		options["tag"] = "{{.ID}}"
	}
	extra, err := jsonlog.Attributes(options, l.Origin.Source)
	if err != nil {
		return nil, err
	}
	tag := extra["tag"]
	delete(extra, "tag")
	switch l.Driver {
	case "syslog":
		return newSyslog(options, tag, f.cfg.Syslog)
	case "journald":
		return newJournald(f.cfg.Journal, l.Origin, tag, extra), nil
	case "fluentd":
		return newFluentd(options, l.Origin, tag, extra)
	case "gelf":
		return newGELF(options, l.Origin, tag, extra)
	}
	return &logPlugin{plugins: f.cfg.Plugins, log: l}, nil
}

// save persists the sent position, at most once per saveEvery unless now is set.
func (j *job) save(now bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.gone || j.place.File == "" || !now && time.Since(j.saved) < saveEvery {
		return
	}
	j.saved = time.Now()
	text, err := json.Marshal(j.place)
	if err == nil {
		err = atomicfile.WriteNoSync(j.Place, text, 0o600)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		j.log.Warn("log position was not saved: lines may be sent twice", slog.Any("error", err))
	}
}

func short(id string) string { return id[:min(12, len(id))] }
