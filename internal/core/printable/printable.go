// Package printable makes text from users, tasks and other nodes safe to show on a terminal. Its functions keep no state.
package printable

import (
	"fmt"
	"regexp"
	"strings"
	"unicode"
)

// colorSequence matches the escape sequences that only set colors and styles, as in the output of a build.
var colorSequence = regexp.MustCompile(`\x1b\[[0-9;]*m`)

// Text returns a text that cannot control a terminal. Line feeds and tabs remain, a carriage return ends its line, and
// colors are removed. Other control characters become escapes such as \u001b, so encoded JSON keeps its value.
func Text(text string) string {
	text = strings.ReplaceAll(colorSequence.ReplaceAllLiteralString(text, ""), "\r\n", "\n")
	var b strings.Builder
	b.Grow(len(text))
	for _, r := range text { // an invalid byte becomes U+FFFD
		switch {
		case r == '\r':
			b.WriteByte('\n')
		case r != '\n' && r != '\t' && unicode.IsControl(r), unicode.Is(unicode.Bidi_Control, r):
			fmt.Fprintf(&b, `\u%04x`, r)
		default:
			b.WriteRune(r)
		}
	}
	return b.String()
}

// Line is Text for a place that has one line, such as the cell of a table. Line breaks and tabs become spaces.
func Line(text string) string {
	return strings.Map(func(r rune) rune {
		if r == '\n' || r == '\t' {
			return ' '
		}
		return r
	}, Text(text))
}
