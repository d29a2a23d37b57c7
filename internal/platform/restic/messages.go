package restic

import (
	"bytes"
	"cmp"
	"encoding/json"
	"regexp"
	"strings"
)

// This file turns restic's error output into text.

// Of restic's error output, the last maxTail bytes are kept, and the last maxText bytes of their messages are reported.
const (
	maxTail = 8 << 10
	maxText = 500
)

// tail keeps the last bytes that are written to it.
type tail []byte

func (t *tail) Write(p []byte) (int, error) {
	*t = append(*t, p[max(0, len(p)-maxTail):]...)
	*t = (*t)[max(0, len(*t)-maxTail):]
	return len(p), nil
}

// stackFrame matches the lines of the stack trace that some versions print after an error.
var stackFrame = regexp.MustCompile(`^(\t\S+\.(go|s):\d+|(main|runtime|[a-z.]+\.[a-z]+/\S+)\.\S+)\s*$`)

// String returns the messages on one line. With --json, restic writes some of them as objects.
func (t *tail) String() string {
	var words []string
	for line := range strings.Lines(string(*t)) {
		if stackFrame.MatchString(line) {
			continue
		}
		var m struct {
			Message string `json:"message"`
			Item    string `json:"item"`
			Error   struct {
				Message string `json:"message"`
			} `json:"error"`
		}
		if json.Unmarshal([]byte(line), &m) == nil {
			line = cmp.Or(m.Message, m.Error.Message, "cannot read "+m.Item) + ";"
		}
		words = append(words, strings.Fields(line)...)
	}
	text := strings.TrimSuffix(strings.Join(words, " "), ";")
	return strings.ToValidUTF8(lastWords(text), "")
}

// lastWords shortens a text to about maxText bytes by omitting its beginning, at the end of a word if possible.
func lastWords(text string) string {
	if len(text) <= maxText {
		return text
	}
	end := text[len(text)-maxText:]
	if _, whole, found := strings.Cut(end, " "); found {
		end = whole
	}
	return "... " + end
}

// lines calls a function with each line that is written to it, without its end.
type lines struct {
	visit func([]byte)
	rest  []byte
}

func (l *lines) Write(p []byte) (int, error) {
	l.rest = append(l.rest, p...)
	for {
		line, rest, found := bytes.Cut(l.rest, []byte("\n"))
		if !found {
			return len(p), nil
		}
		l.rest = rest
		l.visit(line)
	}
}
