package logs

import (
	"bytes"
	"regexp"
	"regexp/syntax"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
)

const (
	// maxPattern bounds the length of a search pattern, in bytes.
	maxPattern = 1000
	// maxProgram bounds the instructions in a compiled regular expression. Nodes run them on every character of a log.
	maxProgram = 5000
)

// Finder matches log lines against a pattern.
type Finder struct {
	text       []byte
	ignoreCase bool
	exp        *regexp.Regexp // nil for a substring search
}

// NewFinder returns a Finder for p, or nil if p is empty. A malformed or oversized pattern is an Invalid error.
func NewFinder(p *skepv1.LogPattern) (*Finder, error) {
	text := p.GetText()
	if text == "" {
		return nil, nil //nolint:nilnil // a nil Finder finds every line
	}
	if len(text) > maxPattern {
		return nil, model.Errorf(model.Invalid, "the search text has %d bytes, but the maximum is %d", len(text), maxPattern)
	}
	if !p.GetRegexp() {
		f := &Finder{text: []byte(text), ignoreCase: p.GetIgnoreCase()}
		if f.ignoreCase {
			f.text = bytes.ToLower(f.text)
		}
		return f, nil
	}
	flags := syntax.Perl
	if p.GetIgnoreCase() {
		flags |= syntax.FoldCase
	}
	parsed, err := syntax.Parse(text, flags)
	if err != nil {
		return nil, model.Errorf(model.Invalid, "%q is not a valid regular expression (RE2): %v", text, err)
	}
	program, err := syntax.Compile(parsed.Simplify())
	if err != nil {
		return nil, model.Errorf(model.Invalid, "%q is not a valid regular expression (RE2): %v", text, err)
	}
	if len(program.Inst) > maxProgram {
		return nil, model.Errorf(model.Invalid, "the regular expression %q is too large: use smaller repeat counts", text)
	}
	exp, err := regexp.Compile(parsed.String())
	if err != nil {
		return nil, model.Errorf(model.Invalid, "%q is not a valid regular expression (RE2): %v", text, err)
	}
	return &Finder{exp: exp}, nil
}

// In reports whether a line matches. Terminal escape sequences, such as colours, are ignored.
func (f *Finder) In(line []byte) bool {
	if f == nil {
		return true
	}
	line = Plain(bytes.TrimRight(line, "\r\n"))
	switch {
	case f.exp != nil:
		return f.exp.Match(line)
	case f.ignoreCase:
		return bytes.Contains(bytes.ToLower(line), f.text)
	default:
		return bytes.Contains(line, f.text)
	}
}

// escape is the first byte of a terminal escape sequence.
const escape = 0x1b

// Plain returns a line without its ECMA-48 escape sequences, such as colours.
func Plain(line []byte) []byte {
	at := bytes.IndexByte(line, escape)
	if at < 0 {
		return line
	}
	out := append(make([]byte, 0, len(line)), line[:at]...)
	for at < len(line) {
		if line[at] == escape {
			at += sequence(line[at:])
			continue
		}
		out = append(out, line[at])
		at++
	}
	return out
}

// sequence returns the length of the escape sequence that starts b, or 1 if it is invalid, to drop only the ESC byte.
func sequence(b []byte) int {
	if len(b) < 2 {
		return 1
	}
	switch b[1] {
	case '[': // CSI: parameters, then a final byte
		for i := 2; i < len(b); i++ {
			if b[i] >= 0x40 && b[i] <= 0x7e {
				return i + 1
			}
			if b[i] < 0x20 || b[i] > 0x3f {
				return 1
			}
		}
		return 1
	case ']': // OSC: text such as a title or link, ended by BEL or ST
		for i := 2; i < len(b); i++ {
			if b[i] == 0x07 {
				return i + 1
			}
			if b[i] == escape && i+1 < len(b) && b[i+1] == '\\' {
				return i + 2
			}
		}
		return 1
	default:
		return 1
	}
}
