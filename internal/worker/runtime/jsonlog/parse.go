package jsonlog

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"time"
	"unicode/utf8"
)

var errBadEntry = errors.New("log entry is neither stdout nor stderr")

// Parse reads one encoded line. The entry shares no memory with line.
func Parse(line []byte) (Entry, error) {
	if e, ok := parseOwn(line); ok {
		return e, nil
	}
	return parseJSON(line)
}

// parseJSON reads a line in any layout.
func parseJSON(line []byte) (Entry, error) {
	var v struct {
		Log    string            `json:"log"`
		Stream string            `json:"stream"`
		Attrs  map[string]string `json:"attrs"`
		Time   time.Time         `json:"time"`
	}
	if err := json.Unmarshal(line, &v); err != nil {
		return Entry{}, err
	}
	if v.Stream != "stdout" && v.Stream != "stderr" {
		return Entry{}, errBadEntry
	}
	return Entry{Time: v.Time, Stderr: v.Stream == "stderr", Data: []byte(v.Log), Attrs: v.Attrs}, nil
}

// parseOwn reads a line exactly as Append writes it without attributes, several times as fast as parseJSON. It reports
// false for every other line.
func parseOwn(line []byte) (e Entry, ok bool) {
	rest, ok := bytes.CutPrefix(line, []byte(`{"log":"`))
	if !ok {
		return e, false
	}
	rest, ok = bytes.CutSuffix(rest, []byte("\"}\n"))
	if !ok {
		return e, false
	}
	stamp := bytes.LastIndexByte(rest, '"') + 1
	text, ok := bytes.CutSuffix(rest[:stamp], []byte(`","stream":"stdout","time":"`))
	if !ok {
		text, e.Stderr = bytes.CutSuffix(rest[:stamp], []byte(`","stream":"stderr","time":"`))
	}
	if !ok && !e.Stderr || e.Time.UnmarshalText(rest[stamp:]) != nil {
		return e, false
	}
	e.Data, ok = unquote(text)
	return e, ok
}

// unquote reverses appendString for the text between the quotes. It reports false for what appendString does not write.
func unquote(text []byte) ([]byte, bool) {
	out := make([]byte, len(text))
	n := 0
	for i := 0; i < len(text); i++ {
		c := text[i]
		if c < ' ' || c == '"' {
			return nil, false
		}
		if c == '\\' {
			var size int
			c, size = unescape(text[i+1:])
			if size == 0 {
				return nil, false
			}
			i += size
		}
		out[n] = c
		n++
	}
	return out[:n], utf8.Valid(text)
}

// unescape returns the ASCII character that the text after a backslash stands for, and the length of that text; 0 if
// there is none.
func unescape(text []byte) (c byte, size int) {
	if len(text) == 0 {
		return 0, 0
	}
	switch text[0] {
	case '"', '\\':
		return text[0], 1
	case 'n':
		return '\n', 1
	case 'r':
		return '\r', 1
	case 't':
		return '\t', 1
	}
	var code [1]byte
	if len(text) < len("u0000") || !bytes.HasPrefix(text, []byte("u00")) {
		return 0, 0
	}
	if _, err := hex.Decode(code[:], text[3:5]); err != nil || code[0] >= utf8.RuneSelf {
		return 0, 0
	}
	return code[0], len("u0000")
}
