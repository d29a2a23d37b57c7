package server_test

import (
	"net/http"
	"regexp"
	"strings"
	"testing"
)

// TestViewerSeesNoValues calls every route that reads as a viewer, who may see the output of containers.
func TestViewerSeesNoValues(t *testing.T) {
	a, task := withMarkers(t)
	get := func(role, path string) string {
		_, text := callAs(t, a, role, http.MethodGet, path, "")
		return strings.ReplaceAll(text, "log line: "+marker, "OUTPUT")
	}
	controls := []string{
		"/skep/v1/services/thing/history?from=1&to=2", "/skep/v1/ui/service?name=thing", "/skep/v1/ui/config?name=thing",
		"/containers/json?all=1", "/v1.44/system/df", "/system/df?verbose=1", "/volumes", "/configs",
	}
	for _, path := range controls {
		if text := get("operator", path); !reveals(text) {
			t.Errorf("%s has no marker for an operator: %.600s", path, text)
		}
	}
	paths := controls
	for _, route := range a.Routes() {
		name := "thing"
		if strings.HasPrefix(route.Path(), "/tasks/") {
			name = task
		}
		isStream := regexp.MustCompile(`/(logs|stats|rollouts|watch|lines)$|/live/`).MatchString(route.Path())
		if route.Method() == http.MethodGet && !isStream {
			paths = append(paths, regexp.MustCompile(`\{.*?\}`).ReplaceAllString(route.Path(), name)+"?since=0&verbose=true&target=thing")
		}
	}
	for _, path := range paths {
		if text := get("viewer", path); reveals(text) {
			t.Errorf("%s reveals the marker: %s", path, text)
		}
	}
	for _, c := range [][2]string{
		{"/services/thing", `"Env":["PASSWORD=(hidden)"]`},
		{"/services/thing", `"traefik.enable":"true"`},
		{"/containers/thing/json", `"PASSWORD=(hidden)"`},
		{"/tasks/" + task, "OUTPUT"},
		{"/skep/v1/services/thing/history", `"command"`},
	} {
		if text := get("viewer", c[0]); !strings.Contains(text, c[1]) {
			t.Errorf("%s lacks %s: %s", c[0], c[1], text)
		}
	}
}
