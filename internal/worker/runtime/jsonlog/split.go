package jsonlog

import (
	"bytes"
	"time"
	"unicode/utf8"
)

// Splitter cuts a stream of bytes into entries at newlines and at MaxLine, but never inside a character. It belongs to
// one stream of one container.
type Splitter struct {
	Stderr bool
	rest   []byte
}

// Push takes p, as read at time now, and calls write with the entries it completes.
// What has no newline yet stays until more comes or Flush. An entry's data may be part of
// p: it is valid as long as p does not change.
func (s *Splitter) Push(p []byte, now time.Time, write func(Entry)) {
	for len(p) > 0 {
		line := p[:min(len(p), MaxLine-len(s.rest))]
		end := bytes.IndexByte(line, '\n') + 1
		if end > 0 {
			line = line[:end]
		}
		p = p[len(line):]
		if end == 0 && len(s.rest)+len(line) < MaxLine {
			s.rest = append(s.rest, line...)
			return
		}
		if len(s.rest) > 0 {
			line = append(s.rest, line...)
			s.rest = nil // it is the entry's now
		}
		if n := wholeRunes(line); n < len(line) {
			line, s.rest = line[:n], bytes.Clone(line[n:])
		}
		write(Entry{Time: now, Stderr: s.Stderr, Data: line})
	}
}

// wholeRunes returns the length of b without an incomplete character at its end.
func wholeRunes(b []byte) int {
	for i := len(b) - 1; i >= 0 && i > len(b)-utf8.UTFMax; i-- {
		if utf8.RuneStart(b[i]) {
			if !utf8.FullRune(b[i:]) {
				return i
			}
			break
		}
	}
	return len(b)
}

// Flush writes what is left without a newline.
func (s *Splitter) Flush(now time.Time, write func(Entry)) {
	if len(s.rest) > 0 {
		write(Entry{Time: now, Stderr: s.Stderr, Data: s.rest})
		s.rest = nil
	}
}
