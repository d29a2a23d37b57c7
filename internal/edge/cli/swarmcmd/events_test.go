package swarmcmd_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/internal/sim/clitest"
	"github.com/skep-dev/skep/internal/sim/fakeswarm"
	"github.com/skep-dev/skep/internal/sim/slow"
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

// TestFollowEvents follows across a restart of the daemon, until a request is refused.
func TestFollowEvents(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	f := fakeswarm.New()
	var requests atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Connection", "close") // the client would repeat a request that fails on a reused connection
		if r.URL.Path != "/skep/v1/events" {
			f.ServeHTTP(w, r)
			return
		}
		switch n := requests.Add(1); {
		case n == 1:
			f.ServeHTTP(w, r)
		case n == 2:
			panic(http.ErrAbortHandler)
		case n == 3:
			http.Error(w, "starting", http.StatusServiceUnavailable)
		case r.URL.RawQuery == "after=7":
			_, _ = io.WriteString(w, `{"events":[{"id":"9","text":"second"},{"id":"8","text":"first"}]}`)
		default:
			http.Error(w, `{"message":"refused `+r.URL.RawQuery+`"}`, http.StatusForbidden)
		}
	}))
	defer server.Close()
	out, err := clitest.Run(t, "tcp://"+server.Listener.Addr().String(), "events", "--follow")
	want := regexp.MustCompile(`^.*created.*\n.*code 1.*\nWARNING: .*retrying.*\n.*first\n.*second\n$`)
	if err == nil || !strings.Contains(err.Error(), "refused after=9") || !want.MatchString(out) {
		t.Errorf("error %v, output:\n%s", err, out)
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
	f.Overview = `{"name":"staging","problems":["web fails"],"details":[{"text":"web fails","cause":"web fails","change":{"service":"web","revision":"7",` +
		`"time":"2026-01-02T03:04:05Z","who":"user ci","changes":["image a → b"],"rollbackTo":"5"}}]}`
	want := `(?s)^Name +staging\n.*web fails\n +likely cause: revision 7 of web by user ci, .*: image a → b\n.*skep rollback web 5`
	if out := clitest.Must(t, host, "status"); !regexp.MustCompile(want).MatchString(out) {
		t.Error(out)
	}
}
