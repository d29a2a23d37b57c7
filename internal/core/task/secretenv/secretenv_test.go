package secretenv

import (
	"slices"
	"strings"
	"testing"
)

func TestParse(t *testing.T) {
	for value, want := range map[string][]Entry{
		"PASSWORD":                     {{"PASSWORD", ""}},
		" A , B = smtp,\nc.d-e=/etc/x": {{"A", ""}, {"B", "smtp"}, {"c.d-e", "/etc/x"}},
		"A=key,B=key":                  {{"A", "key"}, {"B", "key"}},
	} {
		if got, err := Parse(value); err != nil || !slices.Equal(got, want) {
			t.Errorf("Parse(%q) = %v, %v, want %v", value, got, err, want)
		}
	}
	for value, want := range map[string]string{
		"":        "no variable name",
		"A,":      "no variable name",
		"=key":    "no variable name",
		"1A":      "not a variable name",
		"A B":     "not a variable name",
		"A=":      "needs the file name",
		"A=a\nb":  "needs the file name",
		"A,A=key": "listed twice",
	} {
		if _, err := Parse(value); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Parse(%q) = %v, want %q", value, err, want)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add("A, B=smtp")
	f.Add("a.b = /run/x=y")
	f.Fuzz(func(t *testing.T, value string) {
		entries, err := Parse(value)
		if err != nil {
			return
		}
		if again, err := Parse(Format(entries)); err != nil || !slices.Equal(again, entries) {
			t.Errorf("%q is read as %v, and its formatted value as %v, %v", value, entries, again, err)
		}
	})
}
