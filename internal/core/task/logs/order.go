package logs

import (
	"cmp"
	"slices"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
)

// Order merges the lines of several sources by timestamp. It waits for a source that may still have older
// lines, unless that source is away. Once the backlog has been read, it waits for at most Hold.
type Order struct {
	// Hold is how long a new line waits for older ones of other sources.
	Hold time.Duration

	sources []*source // by id
}

// overhead is the approximate size of a line excluding its text, in bytes.
const overhead = 256

type source struct {
	id      int
	queue   []queued
	size    int // of the queued lines, in bytes
	through time.Time
	live    bool
	away    bool
}

type queued struct {
	*skepv1.LogLine

	at, arrivedAt time.Time
}

func (o *Order) find(id int) (int, bool) {
	return slices.BinarySearchFunc(o.sources, id, func(s *source, id int) int { return cmp.Compare(s.id, id) })
}

// Begin adds a source that has not sent anything yet.
func (o *Order) Begin(id int) {
	if i, had := o.find(id); !had {
		o.sources = slices.Insert(o.sources, i, &source{id: id})
	}
}

// End marks a source as finished.
func (o *Order) End(id int) {
	i, had := o.find(id)
	if !had {
		return
	}
	o.sources[i].away = true
	if len(o.sources[i].queue) == 0 {
		o.sources = slices.Delete(o.sources, i, i+1)
	}
}

// Away stops waiting for a source until it sends something again.
func (o *Order) Away(id int) {
	if i, had := o.find(id); had {
		o.sources[i].away = true
	}
}

// Put queues the lines received from a source.
func (o *Order) Put(id int, m *skepv1.LogLines, now time.Time) {
	i, had := o.find(id)
	if !had {
		return
	}
	s := o.sources[i]
	s.away = false
	if !s.live {
		now = time.Time{} // backlog lines are released as soon as all other sources have caught up
	}
	for _, l := range m.GetLines() {
		s.queue = append(s.queue, queued{LogLine: l, at: l.GetTime().AsTime(), arrivedAt: now})
		s.size += len(l.GetData()) + overhead
		s.through = later(s.through, l.GetTime().AsTime())
	}
	if m.GetThrough() != nil {
		s.through = later(s.through, m.GetThrough().AsTime())
	}
	s.live = s.live || m.GetLive()
}

// Waiting returns the size in bytes of a source's queued lines.
func (o *Order) Waiting(id int) int {
	if i, had := o.find(id); had {
		return o.sources[i].size
	}
	return 0
}

// Live reports whether no source is still reading its backlog. If so, once Next has no more lines, all later
// lines are new.
func (o *Order) Live() bool {
	return !slices.ContainsFunc(o.sources, func(s *source) bool { return !s.live && !s.away })
}

// Through returns the time up to which the output is complete, according to the sources.
func (o *Order) Through() time.Time {
	first, _, behind, live := o.look()
	if first != nil {
		behind = earlier(behind, first.queue[0].at)
	}
	return earlier(behind, live)
}

// Next returns up to most lines that are ready, and when to call it again if no input arrives (zero for never).
func (o *Order) Next(now time.Time, most int) (out []*skepv1.LogLine, again time.Time) {
	size := 0
	for len(out) < most && size < batchBytes {
		first, next, behind, live := o.look()
		if first == nil {
			return out, time.Time{}
		}
		n := 0
		for ; n < len(first.queue) && len(out) < most && size < batchBytes; n++ {
			l := first.queue[n]
			if n > 0 && l.at.After(next) {
				break
			}
			if l.at.After(behind) {
				first.queue = first.queue[n:]
				return out, time.Time{}
			}
			if due := l.arrivedAt.Add(o.Hold); l.at.After(live) && due.After(now) {
				first.queue = first.queue[n:]
				return out, due
			}
			out = append(out, l.LogLine)
			size += len(l.GetData())
			first.size -= len(l.GetData()) + overhead
		}
		first.queue = first.queue[n:]
	}
	return out, now
}

// look returns the source with the oldest queued line, and the time of the oldest line of any other source. It also
// returns the watermarks of the sources with empty queues: behind for those reading backlog, live for the rest.
func (o *Order) look() (first *source, next, behind, live time.Time) {
	never := time.Unix(1<<37, 0)
	next, behind, live = never, never, never
	for _, s := range o.sources {
		switch {
		case len(s.queue) > 0 && (first == nil || s.queue[0].at.Before(first.queue[0].at)):
			if first != nil {
				next = first.queue[0].at
			}
			first = s
		case len(s.queue) > 0:
			next = earlier(next, s.queue[0].at)
		case s.away:
		case s.live:
			live = earlier(live, s.through)
		default:
			behind = earlier(behind, s.through)
		}
	}
	return first, next, behind, live
}

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// batchBytes is the batch size at which Next stops adding lines.
const batchBytes = 1 << 20
