// Package usagelog keeps a week of a node's usage history on its disk: the peaks of each minute for the node and each
// replica, and the requests to each route.
//
// Only the current minute is in memory. Run appends it to a file of the current hour, without syncing. Errors
// of the disk lose history and nothing else. docs/format/files.md describes the files.
package usagelog

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/skep-dev/skep/internal/core/https/latency"
	"github.com/skep-dev/skep/internal/core/status/usagehistory"
	"github.com/skep-dev/skep/internal/platform/backoff"
)

// incidentDelay is how soon a start, a kill or a failed request is written. It divides a minute.
const incidentDelay = 10 * time.Second

// Subject says whose figures these are, as skepv1.UsageSubject does. The zero value is the node.
type Subject struct{ Service, Stack, Name string }

// Sample is one measurement. An unknown value is negative.
type Sample struct{ MilliCPUs, MemoryPages, NetworkBytesPerSecond int64 }

// PageSize is the unit of Sample.MemoryPages, in bytes.
const PageSize = 4096

// Requests describes the requests that a router has answered for one route.
type Requests struct {
	Errors    uint64
	Latencies latency.Histogram
	Slowest   time.Duration
}

// Log is the usage history of a node. Its methods may be called concurrently.
type Log struct {
	dir string
	log *slog.Logger

	// disk is held while the files are listed or written, so that a query finds each minute exactly once.
	disk sync.Mutex
	file *hourFile // nil until the next minute is written
	keys Keys      // nil until Unseal
	// failing is set while writes fail, so that only the first error is logged.
	failing bool

	// mu is never held during I/O, so a slow disk delays no caller that adds figures.
	mu      sync.Mutex
	current *minute
}

// New returns the history in a directory, which is created with the first file.
func New(dir string, log *slog.Logger) *Log {
	return &Log{dir: dir, log: log, current: newMinute(usagehistory.Minute(time.Now()))}
}

// AddSample adds a measurement of the node or a container.
func (l *Log) AddSample(of Subject, s Sample) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.current.usageOf(of).add(s)
}

// AddStart counts the start of a container.
func (l *Log) AddStart(of Subject) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.current.usageOf(of).starts++
}

// AddMemoryKill counts a process that the kernel has killed for lack of memory.
func (l *Log) AddMemoryKill(of Subject) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.current.usageOf(of).memoryKills++
}

// AddRequests adds requests to a route of a service.
func (l *Log) AddRequests(service, route string, r Requests) {
	l.mu.Lock()
	defer l.mu.Unlock()
	of := Subject{Service: service, Name: route}
	sum := l.current.routes[of]
	sum.Errors += r.Errors
	sum.Latencies.Add(&r.Latencies)
	sum.Slowest = max(sum.Slowest, r.Slowest)
	l.current.routes[of] = sum
}

// Run writes each minute when it ends, and the last one when ctx ends. It writes incidents sooner, because the daemon or
// its host may be the next to fail.
func (l *Log) Run(ctx context.Context) error {
	for running := true; running; {
		now := time.Now()
		running = backoff.Sleep(ctx, now.Truncate(incidentDelay).Add(incidentDelay).Sub(now)) == nil
		l.flush(time.Now(), !running)
	}
	l.disk.Lock()
	defer l.disk.Unlock()
	l.closeFile()
	return nil
}

// flush writes the current minute if it has ended or all is set, and otherwise only its incidents.
func (l *Log) flush(now time.Time, all bool) {
	l.disk.Lock()
	defer l.disk.Unlock()
	l.mu.Lock()
	due := l.current
	if all || due.number != usagehistory.Minute(now) {
		l.current = newMinute(usagehistory.Minute(now))
	} else {
		due = due.takeIncidents()
	}
	l.mu.Unlock()
	keys := l.currentKeys()
	if len(due.usage)+len(due.routes) == 0 || len(keys) == 0 {
		return
	}

	err := l.write(due, keys[0])
	if err != nil && !l.failing {
		l.log.Warn("cannot write the usage history", slog.Any("error", err))
	}
	l.failing = err != nil
}

// write appends a minute to the file of its hour.
func (l *Log) write(m *minute, key []byte) error {
	hour := usagehistory.TimeOf(m.number).Truncate(time.Hour)
	if l.file == nil || !l.file.hour.Equal(hour) {
		l.closeFile()
		if err := prune(l.dir); err != nil {
			return err
		}
		file, err := createHourFile(l.dir, hour)
		if err != nil {
			return err
		}
		l.file = file
	}
	err := l.file.append(m, key)
	if err != nil { // nothing may follow a torn record
		l.closeFile()
	}
	return err
}

func (l *Log) closeFile() {
	if l.file != nil {
		l.file.close()
		l.file = nil
	}
}
