package logs

import (
	"cmp"
	"slices"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
)

// Order brings the lines of several sources in the order of time. It waits for a source that may still have
// older lines, but not for one that is away; and when all that there was has been read, for Hold at most.
type Order struct {
	// Hold is how long a new line waits for older ones of other sources.
	Hold time.Duration

	sources []*source // by id
}

// overhead is about what a line takes besides its text.
const overhead = 256

type source struct {
	id      int
	queue   []queued
	size    int // of the lines in it, in bytes
	through time.Time
	live    bool
	away    bool
}

type queued struct {
	*skepv1.LogLine

	at, came time.Time
}

func (o *Order) find(id int) (int, bool) {
	return slices.BinarySearchFunc(o.sources, id, func(s *source, id int) int { return cmp.Compare(s.id, id) })
}

// Begin adds a source of which nothing is known yet.
func (o *Order) Begin(id int) {
	if i, had := o.find(id); !had {
		o.sources = slices.Insert(o.sources, i, &source{id: id})
	}
}

// End says that a source sends no more.
func (o *Order) End(id int) {
	i, had := o.find(id)
	if !had {
		return
	}
	if o.sources[i].away = true; len(o.sources[i].queue) == 0 {
		o.sources = slices.Delete(o.sources, i, i+1)
	}
}

// Away says that nobody is to wait for a source until it sends something again.
func (o *Order) Away(id int) {
	if i, had := o.find(id); had {
		o.sources[i].away = true
	}
}

// Put takes what a source sent.
func (o *Order) Put(id int, m *skepv1.LogLines, now time.Time) {
	i, had := o.find(id)
	if !had {
		return
	}
	s := o.sources[i]
	s.away = false
	if !s.live {
		now = time.Time{} // what was there before is passed on as soon as all others are known
	}
	for _, l := range m.GetLines() {
		s.queue = append(s.queue, queued{LogLine: l, at: l.GetTime().AsTime(), came: now})
		s.size += len(l.GetData()) + overhead
		s.through = later(s.through, l.GetTime().AsTime())
	}
	if m.GetThrough() != nil {
		s.through = later(s.through, m.GetThrough().AsTime())
	}
	s.live = s.live || m.GetLive()
}

// Waiting returns how many bytes the lines of a source take that have not been passed on.
func (o *Order) Waiting(id int) int {
	if i, had := o.find(id); had {
		return o.sources[i].size
	}
	return 0
}

// Live reports whether no source reads what there was before. When Next has no more lines then, those that
// follow are new.
func (o *Order) Live() bool {
	return !slices.ContainsFunc(o.sources, func(s *source) bool { return !s.live && !s.away })
}

// Through returns up to when nothing follows, as far as the sources know.
func (o *Order) Through() time.Time {
	first, _, behind, live := o.look()
	if first != nil {
		behind = earlier(behind, first.queue[0].at)
	}
	return earlier(behind, live)
}

// Next returns up to most lines whose turn it is, and when to ask again if nothing comes; zero for never.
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
			if due := l.came.Add(o.Hold); l.at.After(live) && due.After(now) {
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

// look returns the source with the oldest line, the time of the oldest of all others, and up to when those are
// known that have none: behind for sources that still read what there was, live for the others.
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

// batchBytes is the size at which Next returns fewer lines than it may.
const batchBytes = 1 << 20
