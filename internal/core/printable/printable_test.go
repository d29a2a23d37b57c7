package printable_test

import (
	"encoding/json"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"github.com/skep-dev/skep/internal/core/printable"
)

func TestText(t *testing.T) {
	for text, want := range map[string]string{
		"größe\t…\n":              "größe\t…\n",
		"u\x1b]0;title\a":         `u\u001b]0;title\u0007`,
		"\x1b[2J\u009b2J\x9b\x7f": `\u001b[2J\u009b2J` + "\ufffd" + `\u007f`,
		"\x1b[1;31merror\x1b[0m":  "error",
		"\x1b\x1b[m[2J":           `\u001b[2J`,
		"failed\rrunning\r\n":     "failed\nrunning\n",
		"\u202egnp.sh":            `\u202egnp.sh`,
	} {
		if got := printable.Text(text); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
	if got := printable.Line("a\tb\r\nc"); got != "a b c" {
		t.Errorf("got the line %q", got)
	}
}

func FuzzText(f *testing.F) {
	f.Add("\x1b[31m\\\u009b\x7f\u202e\r")
	f.Fuzz(func(t *testing.T, text string) {
		if got := printable.Line(text); strings.ContainsFunc(got, unicode.IsControl) || !utf8.ValidString(got) {
			t.Errorf("got %q", got)
		}
		encoded, _ := json.Marshal(text)
		var decoded string
		if err := json.Unmarshal([]byte(printable.Text(string(encoded))), &decoded); err != nil || utf8.ValidString(text) && decoded != text {
			t.Errorf("%s has become %q: %v", encoded, decoded, err)
		}
	})
}
