package swarmcmd_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/internal/sim/clitest"
	"github.com/skep-dev/skep/internal/sim/fakeswarm"
)

func TestEvents(t *testing.T) {
	f, host := fakeswarm.Start(t)
	for _, c := range []struct{ args, query, output string }{
		{"events", `^limit=50$`, `^\S+ \S+:05  info     Service web created, by user ci\n\S+ \S+:06  error    Task .* code 1 \(3 times\)\n$`},
		{"events --since 1h --level error", `^level=error&since=\d+\.\d+$`, `created`},
		{"events --since 1h -n 2", `^limit=2&since=`, `created`},
		{"events gone", `name=gone`, `^no events for gone\n$`},
		{"--json events", `limit=50`, `^\{"id":"4",.*\}\n\{"id":"7",.*\}\n$`},
	} {
		out := clitest.Must(t, host, strings.Fields(c.args)...)
		if query := f.Calls[len(f.Calls)-1]; !regexp.MustCompile(c.query).MatchString(query) || !regexp.MustCompile(c.output).MatchString(out) {
			t.Errorf("skep %s asked for %q and printed:\n%s", c.args, query, out)
		}
	}
}

func TestName(t *testing.T) {
	f, host := fakeswarm.Start(t)
	f.Spec.Labels = map[string]string{"other": "kept"}
	clitest.Must(t, host, "name", "production")
	if out := clitest.Must(t, host, "name"); out != "production\n" {
		t.Errorf("the name is %q", out)
	}
	if out := clitest.Must(t, host, "name", ""); !strings.Contains(out, "has no name") {
		t.Errorf("after its removal: %q", out)
	}
	if diff := cmp.Diff(map[string]string{"other": "kept"}, f.Spec.Labels); diff != "" {
		t.Error(diff)
	}
}

func TestStatusShowsNameAndChange(t *testing.T) {
	f, host := fakeswarm.Start(t)
	f.Overview = `{"name":"staging","problems":["web fails"],"details":[{"text":"web fails","change":{"service":"web","revision":"7",` +
		`"time":"2026-01-02T03:04:05Z","who":"user ci","changes":["image a → b"],"rollbackTo":"5"}}]}`
	want := `(?s)^Name +staging\n.*web fails\n +likely cause: revision 7 of web by user ci, .*: image a → b\n.*skep rollback web 5`
	if out := clitest.Must(t, host, "status"); !regexp.MustCompile(want).MatchString(out) {
		t.Error(out)
	}
}
