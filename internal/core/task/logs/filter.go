package logs

import "github.com/skep-dev/skep/api/skepv1"

// Filter selects the matching lines of one task's log and their context lines. The zero Filter adds no
// context.
type Filter struct {
	// Before and After are the numbers of context lines before and after each match.
	Before, After int
	// Owed is the number of context lines still to emit after the last match.
	Owed int

	held []*skepv1.LogLine // the most recent skipped lines, at most Before
}

// Next processes the next line of the log and returns the lines to emit. It calls line only if the line
// is needed.
func (f *Filter) Next(found bool, line func() *skepv1.LogLine) []*skepv1.LogLine {
	switch {
	case found:
		out := f.held
		f.held, f.Owed = nil, f.After
		return append(out, line())
	case f.Owed > 0:
		f.Owed--
		l := line()
		l.Beside = true
		return []*skepv1.LogLine{l}
	case f.Before > 0:
		l := line()
		l.Beside = true
		if len(f.held) == f.Before {
			f.held = append(f.held[:0:0], f.held[1:]...)
		}
		f.held = append(f.held, l)
	}
	return nil
}

// Tail locates the start of the last matches in a log, including their leading context. P is a position in
// the log; the zero P is its beginning.
type Tail[P any] struct {
	last, before int
	starts       []Start[P]  // starts of the last matches, oldest first
	recent       []behind[P] // ends of the lines that may be context for the next match
}

// Start is the position from which to read to get the last matches.
type Start[P any] struct {
	Place P
	// Earlier is the number of older matches after Place. They count only as context.
	Earlier int
}

// behind is the position just after a line.
type behind[P any] struct {
	place P
	found bool // the line matched
}

// NewTail returns a Tail for the given number of last matches, each with before lines of leading context.
func NewTail[P any](last, before int) *Tail[P] {
	return &Tail[P]{last: last, before: before, recent: make([]behind[P], 1, before+2)}
}

// Next records the next line of the log: whether it matched, and the position just after it.
func (t *Tail[P]) Next(found bool, place P) {
	if found && t.last > 0 {
		start := Start[P]{Place: t.recent[0].place}
		for _, r := range t.recent[1:] {
			if r.found {
				start.Earlier++
			}
		}
		if len(t.starts) == t.last {
			t.starts = append(t.starts[:0], t.starts[1:]...)
		}
		t.starts = append(t.starts, start)
	}
	if len(t.recent) > t.before {
		t.recent = append(t.recent[:0], t.recent[1:]...)
	}
	t.recent = append(t.recent, behind[P]{place, found})
}

// Start returns the position from which to read. If nothing matched, it is the current end of the log.
func (t *Tail[P]) Start() Start[P] {
	if len(t.starts) == 0 {
		return Start[P]{Place: t.recent[len(t.recent)-1].place}
	}
	return t.starts[0]
}
