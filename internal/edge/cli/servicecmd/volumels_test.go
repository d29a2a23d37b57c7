package servicecmd_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/sim/clitest"
	"github.com/skep-dev/skep/internal/sim/fakeswarm"
)

// TestVolumeLsOfDirectories: the command failed for a service that has no volume.
func TestVolumeLsOfDirectories(t *testing.T) {
	swarm := fakeswarm.New()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch path, isOfVolumes := strings.CutPrefix(fakeswarm.Path(r), "/skep/v1/volumes"); {
		case !isOfVolumes:
			swarm.ServeHTTP(w, r)
		case path == "" && r.URL.RawQuery != "":
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(http.StatusNotFound)
			_, _ = io.WriteString(w, `{"message": "no volumes are recorded"}`)
		case path == "/places":
			_, _ = io.WriteString(w, `{"places": [{"service": "web", "kind": "DIRECTORY", "name": "/srv/uploads"},
				{"service": "db", "kind": "DIRECTORY", "name": "/srv/db"}]}`)
		default:
			_, _ = io.WriteString(w, "{}")
		}
	}))
	t.Cleanup(server.Close)
	host := "tcp://" + server.Listener.Addr().String()
	if out := clitest.Must(t, host, "volume", "ls", "web"); !strings.Contains(out, "/srv/uploads") || strings.Contains(out, "/srv/db") {
		t.Errorf("the list is\n%s", out)
	}
	if out, err := clitest.Run(t, host, "volume", "ls", "other"); err == nil {
		t.Errorf("a service without data has the list\n%s", out)
	}
}
