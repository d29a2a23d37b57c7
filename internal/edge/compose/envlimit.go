package compose

import (
	"fmt"
	"iter"
	"regexp"
	"strconv"
	"strings"
	"unicode"
)

// checkExpansion rejects an env file whose variables repeat each other until they fill the memory. It is an estimate: it
// takes every $NAME outside of single quotes for a reference. earlier are the variables of other files.
func checkExpansion(name string, data []byte, earlier map[string]string) error {
	text := string(data)
	if !strings.ContainsAny(text, `$\`) {
		return nil
	}
	sizes, total := map[string]int{}, 0
	for a := range assignmentsIn(text) {
		size := len(a.value)
		for other := range referencesIn(decodeOctal(a.value)) {
			size += max(sizes[other], len(earlier[other]))
		}
		sizes[a.name] = size
		total += size
		if total > maxExpandedBytes {
			line := 1 + strings.Count(text[:a.offset], "\n")
			return fmt.Errorf("%s: line %d: references to variables expand the file to more than %d MiB: use fewer of them",
				name, line, maxExpandedBytes>>20)
		}
	}
	return nil
}

// assignment is a variable in an env file. Its value has its quotes, and begins offset bytes into the file.
type assignment struct {
	name, value string
	offset      int
}

// assignmentsIn yields the assignments of an env file. A quoted value may span lines, and another assignment may follow
// it on the same line.
func assignmentsIn(text string) iter.Seq[assignment] {
	isBlank := func(r rune) bool { return r != '\n' && unicode.IsSpace(r) }
	return func(yield func(assignment) bool) {
		for rest := text; ; {
			end := strings.IndexAny(rest, "#=:")
			if end < 0 {
				return
			}
			if rest[end] == '#' {
				_, rest, _ = strings.Cut(rest[end:], "\n")
				continue
			}
			name := lastField(rest[:end])
			rest = strings.TrimLeftFunc(rest[end+1:], isBlank)
			value := valueAt(rest)
			if !yield(assignment{name, value, len(text) - len(rest)}) {
				return
			}
			rest = rest[len(value):]
		}
	}
}

func lastField(text string) (last string) {
	for field := range strings.FieldsSeq(text) {
		last = field
	}
	return last
}

// valueAt returns the value with which a text begins: up to its closing quote, or else the rest of the line.
func valueAt(text string) string {
	isQuoted := strings.HasPrefix(text, `"`) || strings.HasPrefix(text, "'")
	if !isQuoted {
		line, _, _ := strings.Cut(text, "\n")
		return line
	}
	for i := 1; i < len(text); i++ {
		switch text[i] {
		case '\\':
			i++
		case text[0]:
			return text[:i+1]
		}
	}
	return text
}

var octalEscape = regexp.MustCompile(`\\0[0-3][0-7]{2}`)

// decodeOctal decodes the escapes that can spell a reference in double quotes, such as \0044 for a dollar sign.
func decodeOctal(value string) string {
	if !strings.HasPrefix(value, `"`) {
		return value
	}
	return octalEscape.ReplaceAllStringFunc(value, func(escape string) string {
		code, _ := strconv.ParseUint(escape[2:], 8, 8) // the pattern admits only valid numbers
		return string(rune(code))
	})
}

// referencesIn yields the NAME of each $NAME and ${NAME} in a value, unless that is in single quotes.
func referencesIn(value string) iter.Seq[string] {
	isInName := func(r rune) bool {
		return r == '_' || r <= unicode.MaxASCII && (unicode.IsLetter(r) || unicode.IsDigit(r))
	}
	return func(yield func(string) bool) {
		_, references, found := strings.Cut(value, "$")
		if !found || strings.HasPrefix(value, "'") {
			return
		}
		for part := range strings.SplitSeq(references, "$") {
			part = strings.TrimPrefix(part, "{")
			name := strings.TrimSuffix(part, strings.TrimLeftFunc(part, isInName))
			if !yield(name) {
				return
			}
		}
	}
}
