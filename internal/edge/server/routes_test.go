package server_test

import (
	"fmt"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/edge/dockerapi/local"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/edge/server"
	"github.com/skep-dev/skep/internal/edge/ui"
)

// allRoutes returns the API of a daemon that has every optional part with routes.
func allRoutes(t *testing.T) *server.API {
	t.Helper()
	return newAPI(newDaemon(t, false), server.APIConfig{Local: local.New(local.Config{}), UI: new(ui.Config)})
}

// TestDockerRouteTable compares the table in docs/reference/api.md with Docker's routes and the roles that they declare.
func TestDockerRouteTable(t *testing.T) {
	doc, err := os.ReadFile("../../../docs/reference/api.md")
	if err != nil {
		t.Fatal(err)
	}
	var documented, declared []string
	for _, row := range regexp.MustCompile("(?m)^\\| `([A-Z]+ [^`]+)` \\| (\\w+) \\| (\\w+) \\| ([\\w ]+) \\|").
		FindAllStringSubmatch(string(doc), -1) {
		documented = append(documented, fmt.Sprint(row[1], " ", row[2], " ", row[3], " ", row[4] == "501"))
	}
	slices.Sort(documented)
	scopes := map[httpapi.Scope]string{httpapi.WholeSwarm: "no", httpapi.Filtered: "yes", httpapi.OwnContainers: "tasks"}
	for _, route := range allRoutes(t).Routes() {
		if !strings.HasPrefix(route.Path(), "/skep/v1/") {
			declared = append(declared, fmt.Sprint(route.Pattern, " ", route.Role, " ", scopes[route.Scope], " ", isNotImplemented(route)))
		}
	}
	slices.Sort(declared)
	if diff := cmp.Diff(declared, documented); diff != "" {
		t.Errorf("route, role, scoped, 501 (-declared +documented):\n%s", diff)
	}
}

// isNotImplemented reports whether a route is one of those that only respond with 501.
func isNotImplemented(route *httpapi.Route) bool {
	return reflect.ValueOf(route.Handler).Pointer() == reflect.ValueOf(httpapi.NotImplemented).Pointer()
}

// TestRouteDeclarations rejects declarations that contradict themselves.
func TestRouteDeclarations(t *testing.T) {
	for _, route := range allRoutes(t).Routes() {
		if route.Role == users.Admin && route.Scope == httpapi.Filtered {
			t.Errorf("%s is for admins, who have no scope", route.Pattern)
		}
		if route.Summary != "" && !route.Audited() {
			t.Errorf("%s has a summary for the audit log, but is not audited", route.Pattern)
		}
		namesObject := slices.ContainsFunc([]string{
			"/containers/{", "/exec/{", "/skep/v1/services/{", "/skep/v1/volumes/archive", "/skep/v1/volumes/stat", // the last in their query
		}, func(prefix string) bool { return strings.HasPrefix(route.Path(), prefix) })
		if route.Scope == httpapi.OwnContainers && !namesObject {
			t.Errorf("%s names no container, service or volume whose scope could be checked", route.Pattern)
		}
	}
}
