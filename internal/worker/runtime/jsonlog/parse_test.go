package jsonlog

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// FuzzParseOwn checks that the fast path returns what the JSON decoder does.
func FuzzParseOwn(f *testing.F) {
	for _, text := range []string{
		``, `plain\n`, `\"\\\r\t\u001b[0m`, `\u00e9`, `\u20ac`, `\u00`, `\u00zz`, `\/`, `ends with \`, "\xff", "é", "\x01", `a","log":"b`,
	} {
		for _, stamp := range []string{"2026-01-02T03:04:05.123Z", "2026-01-02T03:04:05+01:00", "2026-01-02", ""} {
			f.Add([]byte(`{"log":"` + text + `","stream":"stderr","time":"` + stamp + "\"}\n"))
		}
	}
	f.Fuzz(func(t *testing.T, line []byte) {
		got, ok := parseOwn(line)
		if !ok {
			return
		}
		want, err := parseJSON(line)
		if diff := cmp.Diff(want, got); err != nil || diff != "" {
			t.Errorf("%q: error %v, difference (-JSON +fast):\n%s", line, err, diff)
		}
	})
}

func TestOwnLinesTakeTheFastPath(t *testing.T) {
	data := []byte("é€")
	for c := range byte(128) {
		data = append(data, c)
	}
	for _, stderr := range []bool{false, true} {
		want := Entry{Time: time.Unix(1_800_000_000, 120), Stderr: stderr, Data: data}
		got, ok := parseOwn(Append(nil, want))
		if diff := cmp.Diff(want, got); !ok || diff != "" {
			t.Errorf("read: %v, difference (-want +got):\n%s", ok, diff)
		}
	}
}
