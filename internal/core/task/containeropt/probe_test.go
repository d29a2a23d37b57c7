package containeropt

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/internal/core/model/workload"
)

func TestReadProbe(t *testing.T) {
	shell := func(text string) *Probe { return &Probe{Command: []string{"/bin/sh", "-c", text}} }
	for value, want := range map[string]*Probe{
		"http://:8080/ready?full=1": {Port: 8080, Path: "/ready?full=1"},
		"http://:80":                {Port: 80, Path: "/"},
		"tcp://:5432":               {Port: 5432},
		`["pg_isready", "-q"]`:      {Command: []string{"pg_isready", "-q"}},
		"curl -f http://localhost":  shell("curl -f http://localhost"),
		`[ "$(cat /state)" = up ]`:  shell(`[ "$(cat /state)" = up ]`),
	} {
		o, err := ReadOptions(map[string]string{workload.ReadyLabel: value})
		if err != nil {
			t.Errorf("%s: %v", value, err)
		} else if diff := cmp.Diff(want, o.Ready); diff != "" {
			t.Errorf("%s: %s", value, diff)
		}
	}
	for value, want := range map[string]string{
		"":                  "must be http://:PORT/PATH",
		":8080/ready":       "must be http://:PORT/PATH",
		"8080":              "must be http://:PORT/PATH",
		"https://:443/":     "the scheme https is not supported",
		"http://db:80/":     "omit the host",
		"http:///ready":     "the port must be a number",
		"tcp://:70000":      "the port must be a number",
		"http://:web/":      "not a valid URL",
		"tcp://:80/ready":   "a tcp probe has no path",
		`["pg_isready" -q]`: "JSON array of strings",
	} {
		if _, err := ReadOptions(map[string]string{workload.ReadyLabel: value}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", value, err, want)
		}
	}
}
