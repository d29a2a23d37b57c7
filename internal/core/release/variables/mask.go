package variables

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/skep-dev/skep/api/skepv1"
)

const (
	// A value of longValue bytes is masked even inside a word.
	longValue = 8
	// A value of fewer than shortValue bytes is masked only where a message quotes it.
	shortValue = 4
	// minPrefix is the length from which the beginning of a value is masked, since messages shorten long values.
	minPrefix = 32
)

// Mask replaces stored values in messages by <NAME>, which no shell expands. The zero value replaces nothing.
type Mask struct {
	// Patterns are ordered so that a longer text precedes one that it contains.
	Patterns []Pattern
	// KeepsAdvice is set if only users who may read the variables see the messages. The plain values in advice then stay.
	KeepsAdvice bool `json:"-"`
}

// Pattern is one way in which a message can show the value of a variable.
type Pattern struct {
	Name, Text string
	// OnlyQuoted is set for a text such as 1, true or error, which a message can also contain by coincidence.
	OnlyQuoted bool
	// IsPlain is set for a current value that is known not to be a secret.
	IsPlain bool
}

// NewMask returns the mask for some variables. public is text that is not confidential, such as the compose files.
func NewMask(values map[string]string, public string) (m Mask) {
	for _, name := range slices.Sorted(maps.Keys(values)) {
		quoted := strconv.Quote(values[name])
		trimmed := strings.TrimSpace(values[name])
		// Messages also show paths and names in their normal forms.
		texts := []string{trimmed, quoted[1 : len(quoted)-1], strings.TrimRight(trimmed, "/"), strings.ToLower(trimmed)}
		for line := range strings.Lines(values[name]) {
			line = strings.TrimSpace(line)
			if len(line) >= longValue {
				texts = append(texts, line)
			}
		}
		slices.Sort(texts)
		for _, text := range slices.Compact(texts) {
			if text != "" {
				m.Patterns = append(m.Patterns, Pattern{Name: name, Text: text, OnlyQuoted: isCommon(text) || strings.Contains(public, text)})
			}
		}
	}
	slices.SortStableFunc(m.Patterns, func(a, b Pattern) int { return cmp.Compare(len(b.Text), len(a.Text)) })
	return m
}

// WithPrevious returns a mask that also replaces the previous values of variables.
func (m Mask) WithPrevious(values map[string]string, public string) Mask {
	previous := NewMask(values, public)
	for i := range previous.Patterns {
		previous.Patterns[i].Name = "previous " + previous.Patterns[i].Name
	}
	return JoinMasks([]Mask{m, previous})
}

// MaskOf returns the mask for the current and earlier values of a record, which may be nil.
func MaskOf(v *skepv1.StackVariables) Mask {
	masks := []Mask{NewMask(v.GetValues(), v.GetStack()).WithPrevious(PreviousValues(v), v.GetStack())}
	for _, name := range slices.Sorted(maps.Keys(v.GetPrevious())) {
		for _, p := range v.GetPrevious()[name].GetOlder() {
			masks = append(masks, NewMask(map[string]string{"earlier " + name: p.GetValue()}, v.GetStack()))
		}
	}
	return JoinMasks(masks)
}

// JoinMasks returns the mask that replaces what any of some masks does. The first one names a value that several have.
func JoinMasks(masks []Mask) (m Mask) {
	isKnown := map[string]bool{}
	for _, other := range masks {
		for _, p := range other.Patterns {
			if !isKnown[p.Text] {
				isKnown[p.Text], m.Patterns = true, append(m.Patterns, p)
			}
		}
	}
	slices.SortStableFunc(m.Patterns, func(a, b Pattern) int { return cmp.Compare(len(b.Text), len(a.Text)) })
	return m
}

// isCommon reports whether a text is very short, a short number or a short word in lower case.
func isCommon(text string) bool {
	consistsOf := func(class func(rune) bool) bool { return strings.TrimFunc(text, class) == "" }
	return len(text) < shortValue || len(text) < longValue && (consistsOf(unicode.IsLower) || consistsOf(unicode.IsDigit))
}

// Text returns a message without the values. If it advises a command with a plain value, that value stays with
// KeepsAdvice, and is otherwise replaced in a way that Reveal undoes.
func (m Mask) Text(message string) string {
	if len(m.Patterns) == 0 {
		return message
	}
	var out strings.Builder
	advised := m.advised(message)
	for i := 0; i < len(message); {
		p, length := m.match(message[:i], message[i:])
		switch {
		case length == 0:
			out.WriteByte(message[i])
		case !p.IsPlain || !advised[p.Name]:
			out.WriteString("<" + p.Name + ">")
		case m.KeepsAdvice:
			out.WriteString(message[i : i+length])
		default:
			out.WriteString("<value of " + p.Name + ">")
		}
		i += max(length, 1)
	}
	return out.String()
}

// match returns the pattern that is at the beginning of rest, and its length there.
func (m Mask) match(before, rest string) (_ Pattern, length int) {
	for _, p := range m.Patterns {
		n := 0
		for n < min(len(p.Text), len(rest)) && p.Text[n] == rest[n] {
			n++
		}
		if n >= min(len(p.Text), minPrefix) && p.fits(before, rest[n:]) {
			return p, n
		}
	}
	return Pattern{}, 0
}

// fits reports whether the text of the pattern, between two others, is likely to be the value.
func (p Pattern) fits(before, after string) bool {
	if p.OnlyQuoted {
		isEnclosed := func(quote string) bool { return strings.HasSuffix(before, quote) && strings.HasPrefix(after, quote) }
		endsLine := strings.HasSuffix(before, ": ") && (after == "" || after[0] == '\n')
		return isEnclosed(`"`) || isEnclosed("'") || endsLine
	}
	isInWord := before != "" && isAlphanumeric(before[len(before)-1]) || after != "" && isAlphanumeric(after[0])
	return len(p.Text) >= longValue || !isInWord
}

func isAlphanumeric(b byte) bool { return unicode.IsLetter(rune(b)) || unicode.IsDigit(rune(b)) }

// Error returns an error that wraps err, which may be nil, and whose message is without the values.
func (m Mask) Error(err error) error {
	if err == nil {
		return nil
	}
	text := m.Text(err.Error())
	if text == err.Error() {
		return err
	}
	m.KeepsAdvice = true
	if m.Text(err.Error()) != err.Error() { // the values in advice need no explanation
		text += "\n" + MaskNote
	}
	return maskedError{text: text, cause: err}
}

// MaskNote explains a message in which a Mask has replaced a value.
const MaskNote = "<NAME> stands for the value of a stored variable, which `skep env ls --values` shows"

type maskedError struct {
	text  string
	cause error
}

func (e maskedError) Error() string { return e.text }
func (e maskedError) Unwrap() error { return e.cause }
