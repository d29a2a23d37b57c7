package lifecycle

import (
	"slices"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/reason"
)

func TestExitStatus(t *testing.T) {
	log := []string{"starting\n", "\x1b[31mbad\tconfig\x1b[0m\r\n"}
	for _, c := range []struct {
		exit Exit
		want string
	}{
		{Exit{Log: log, OOMKilled: true}, ""},
		{Exit{Code: 3}, "task: non-zero exit (3)"},
		{Exit{Code: 78, Log: log}, "task: non-zero exit (78); last log lines: starting | bad config"},
		{Exit{Code: 137, OOMKilled: true, MemoryLimit: 64 << 20, Log: log}, "task: non-zero exit (137): out of memory (limit 64 MiB)"},
		{Exit{Code: 137, OOMKilled: true}, "task: non-zero exit (137): out of memory on the node (the task has no memory limit)"},
		{
			Exit{Code: 137, OOMKilled: true, MemoryLimit: 64 << 20, NodeOutOfMemory: true},
			"task: non-zero exit (137): out of memory on the node (the task was within its limit of 64 MiB)",
		},
		{Exit{Code: 1, OOMKilled: true, MemoryLimit: 1 << 30}, "task: non-zero exit (1); a process was killed: out of memory (limit 1024 MiB)"},
		{
			Exit{Unhealthy: true, HealthOutput: "no disk\n"}, "task: stopped with exit code 0: dockerexec: unhealthy container: last health check: no disk",
		},
		{Exit{Code: 255, Error: NodeRestarted, Log: log}, "task: non-zero exit (255): the node restarted"},
		{Exit{Code: 137, Error: LeaseExpired, Log: log}, "task: non-zero exit (137): " + LeaseExpired},
		{Exit{Code: 127, Error: "no such file"}, "starting container failed: no such file"},
		{
			Exit{Code: 1, Log: []string{"login with hunter2 as a"}, Secrets: []string{"a", "x\nhunter2\n"}},
			"task: non-zero exit (1); last log lines: login with [secret] as a",
		},
	} {
		state, text := c.exit.Status()
		if text != c.want || (state == api.TaskState_COMPLETE) != (c.want == "") {
			t.Errorf("%+v: %s %q", c.exit, state, text)
		}
		if c.exit.Reason().Has(reason.NodeFault) != (c.exit.Error == NodeRestarted || c.exit.Error == LeaseExpired) {
			t.Errorf("%q has the reason %v", text, c.exit.Reason())
		}
		if got := c.exit.Reason(); got.Has(reason.OutOfMemory) || strings.Contains(text, "out of memory") { // no text stands for these codes
			if !got.Has(reason.OutOfMemory) || got.Has(reason.NodeOutOfMemory) != strings.Contains(text, "on the node") {
				t.Errorf("%q has the reason %v", text, got)
			}
		} else if read := reason.OfStatus(&api.TaskStatus{State: state, Err: text}); !slices.Equal(read.Codes, got.Codes) {
			t.Errorf("after an older manager has dropped the reason, %q is read as %v", text, read)
		}
	}
}

// FuzzQuote checks that any output can be stored in a protobuf string and printed on a terminal.
func FuzzQuote(f *testing.F) {
	f.Add("\xff\x00\x1b]0;title\a" + strings.Repeat("€", 200) + "x")
	f.Fuzz(func(t *testing.T, output string) {
		text := Quote(output, nil)
		if !utf8.ValidString(text) || len(text) > maxQuoted+3 || strings.ContainsFunc(text, unicode.IsControl) {
			t.Errorf("%q", text)
		}
	})
}
