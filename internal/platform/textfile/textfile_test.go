package textfile

import (
	"strings"
	"testing"
	"unicode/utf8"
)

func TestDecode(t *testing.T) {
	const want = "a: é\r\nb: 1\n"
	for name, data := range map[string]string{
		"plain": want, "mark": "\xef\xbb\xbf" + want,
		"UTF-16":          "\xff\xfea\x00:\x00 \x00\xe9\x00\r\x00\n\x00b\x00:\x00 \x001\x00\n\x00",
		"UTF-16, big end": "\xfe\xff\x00a\x00:\x00 \x00\xe9\x00\r\x00\n\x00b\x00:\x00 \x001\x00\n",
	} {
		if got, err := Decode("f", []byte(data)); err != nil || string(got) != want {
			t.Errorf("%s: %q, %v", name, got, err)
		}
	}
	for _, data := range []string{"", "a", "A=1\r\nB=2\r"} { // a shell has removed the last LF
		if got, err := Decode("f", []byte(data)); err != nil || string(got) != data {
			t.Errorf("%q: %q, %v", data, got, err)
		}
	}
}

func TestDecodeNamesTheCause(t *testing.T) {
	for data, want := range map[string]string{
		"a: 1\nb: \xe9\n":         "f: line 2 is not UTF-8",
		"\xef\xbb\xbfa: \xe9\n":   "f: line 1 is not UTF-8",
		"a\x00:\x00 \x00\xe9\x00": "f: line 1 has NUL bytes, perhaps it is UTF-16 without a byte order mark",
		"\x00a\x00:\x00 \x00\xe9": "f: line 1 has NUL bytes",
		"A=1\rB=2\r":              "f: line 1 ends with a carriage return alone",
		"A=1\r\nB=2\rC=3\n":       "f: line 2 ends with a carriage return alone",
	} {
		if _, err := Decode("f", []byte(data)); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%q: got %v, want %s", data, err, want)
		}
	}
}

func TestSurrogatePairIsExplained(t *testing.T) {
	if _, err := YAML("f", []byte(`{"a": "\ud83d\ude00"}`)); err == nil || !strings.Contains(err.Error(), "write the character itself") {
		t.Error(err)
	}
}

func TestSimilar(t *testing.T) {
	words := []string{"data-root", "label", "log-level"}
	for typed, want := range map[string]string{
		"log-levl": "log-level", "dataroot": "data-root", "labels": "label", "x": "", "frobnicate": "",
	} {
		if got := Similar(typed, words); got != want {
			t.Errorf("%s: %q, want %q", typed, got, want)
		}
	}
}

func FuzzDecode(f *testing.F) {
	f.Add([]byte("a: 1\r\n"))
	f.Add([]byte("\xff\xfea\x00"))
	f.Fuzz(func(t *testing.T, data []byte) {
		if text, err := Decode("f", data); err == nil && !utf8.Valid(text) {
			t.Errorf("%q is not UTF-8", text)
		}
	})
}
