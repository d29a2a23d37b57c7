package lifecycle

import (
	"fmt"
	"strings"
	"text/template"
	"unicode"
)

// texter is a template function that looks up a string by name.
type texter func(name string) (string, error)

// maxMade bounds the total size of the strings that one template's function calls produce.
const maxMade = 16 * maxExpanded

// growth is the remaining budget for those strings, which can be far longer than the template's output:
// {{$x = print $x $x}} doubles a string each time.
type growth struct{ left int }

// take charges n bytes to the budget, or fails if they exceed it.
func (g *growth) take(n int) error {
	if n > g.left {
		return errTooLong()
	}
	g.left -= n
	return nil
}

func errTooLong() error { return fmt.Errorf("template expands to more than %d bytes", maxExpanded) }

// funcs returns the functions that templates can call: bounded versions of the string-producing builtins of
// text/template, join, and those in more.
func (g *growth) funcs(more map[string]texter) template.FuncMap {
	all := template.FuncMap{
		"printf":   g.printf,
		"print":    g.bounded(fmt.Sprint),
		"println":  g.bounded(fmt.Sprintln),
		"html":     g.bounded(template.HTMLEscaper),
		"js":       g.bounded(template.JSEscaper),
		"urlquery": g.bounded(template.URLQueryEscaper),
		"join": func(sep string, parts ...string) (string, error) {
			length := len(sep) * len(parts)
			for _, p := range parts {
				length += len(p)
			}
			if err := g.take(length); err != nil {
				return "", err
			}
			return strings.Join(parts, sep), nil
		},
	}
	for name, f := range more {
		all[name] = func(arg string) (string, error) {
			text, err := f(arg)
			if err != nil {
				return "", err
			}
			return text, g.take(len(text))
		}
	}
	return all
}

// bounded wraps f, whose result is at most a few times as long as its arguments, and charges both the arguments and
// the result to the budget.
func (g *growth) bounded(f func(...any) string) func(...any) (string, error) {
	return func(args ...any) (string, error) {
		for _, a := range args {
			if err := g.take(len(fmt.Sprint(a))); err != nil {
				return "", err
			}
		}
		text := f(args...)
		return text, g.take(len(text))
	}
}

// printf is like [fmt.Sprintf], but first checks an estimate of the result's length against the budget: the length of
// the format plus, for each verb, that of the longest argument and the width or precision.
func (g *growth) printf(format string, args ...any) (string, error) {
	longest, widest := 0, 0
	for _, a := range args {
		longest = max(longest, len(fmt.Sprint(a)))
		if n, ok := a.(int); ok { // the width of a "*"
			widest = max(widest, n, -n)
		}
	}
	length := len(format)
	_, verbs, _ := strings.Cut(format, "%")
	for verb := range strings.SplitSeq(verbs, "%") {
		length += longest
		number := 0
		for _, r := range verb {
			if unicode.IsLetter(r) {
				break
			}
			switch {
			case r == '*':
				length += min(widest, maxMade)
			case r >= '0' && r <= '9':
				number = min(10*number+int(r-'0'), maxMade)
			default:
				length, number = length+number, 0
			}
		}
		length += number
		if length > g.left {
			return "", errTooLong()
		}
	}
	text := fmt.Sprintf(format, args...)
	return text, g.take(len(text))
}
