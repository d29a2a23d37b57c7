package lifecycle

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func TestQuotedLogShowsTheCause(t *testing.T) {
	for name, c := range map[string]struct{ log, want string }{
		"gunicorn": {
			log: `[7] [ERROR] Exception in worker process
Traceback (most recent call last):
  File "/srv/app.py", line 1, in <module>
    import invoices
ModuleNotFoundError: No module named 'invoices'
[7] [INFO] Worker exiting (pid: 7)
[1] [ERROR] Worker (pid:7) exited with code 3
[1] [ERROR] Shutting down: Master
[1] [ERROR] Reason: Worker failed to boot.`,
			want: "ModuleNotFoundError: No module named 'invoices' | ... | [1] [ERROR] Shutting down: Master | " +
				"[1] [ERROR] Reason: Worker failed to boot.",
		},
		"SQL": {
			log:  "migrating\nexecuting\npsycopg2.errors.UndefinedTable: relation \"x\" does not exist\nLINE 1: SELECT * FROM x\n   ^\n\n",
			want: `executing | psycopg2.errors.UndefinedTable: relation "x" does not exist | LINE 1: SELECT * FROM x`,
		},
		"Go": {
			log:  "panic: no token hunter2\n\ngoroutine 1 [running]:\nmain.main()\n\t/src/main.go:9 +0x25\nexit status 2",
			want: "panic: no token [secret] | ... | /src/main.go:9 +0x25 | exit status 2",
		},
		"a long line before the cause": {log: strings.Repeat("x", 400) + "\nFATAL: no database", want: "FATAL: no database"},
		"no error":                     {log: "a\nb\nc\nd", want: "b | c | d"},
	} {
		if got := quoteLog(slices.Collect(strings.Lines(c.log)), []string{"hunter2"}); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestEarlierErrorIsNoCause(t *testing.T) {
	lines := []string{"KeyError: handled", "b", "c", "d", "e"}
	times := []time.Time{time.Unix(0, 0), time.Unix(60, 0), time.Unix(61, 0), time.Unix(62, 0), time.Unix(63, 0)}
	if got := FinalLines(lines, times); !slices.Equal(got, lines[1:]) {
		t.Errorf("got %q", got)
	}
}
