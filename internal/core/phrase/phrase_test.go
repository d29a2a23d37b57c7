package phrase

import (
	"strings"
	"testing"
)

func TestPhrases(t *testing.T) {
	for want, got := range map[string]string{
		"0 tasks":                           Plural(0, "task"),
		"1 task":                            Plural(1, "task"),
		"":                                  First(2, nil),
		"a, b":                              First(2, []string{"a", "b"}),
		"a, b and 1 more":                   First(2, []string{"a", "b", "c"}),
		"a, b, c, d, e, f, g, h and 2 more": Few(strings.Split("abcdefghij", "")),
	} {
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
