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

// TestVolumeLsOfUnrecordedVolumes: the list of a global service, or of its volume, was empty.
func TestVolumeLsOfUnrecordedVolumes(t *testing.T) {
	swarm := fakeswarm.New()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch path, isOfVolumes := strings.CutPrefix(fakeswarm.Path(r), "/skep/v1/volumes"); {
		case !isOfVolumes:
			swarm.ServeHTTP(w, r)
		case path == "" && r.URL.RawQuery != "" && !strings.HasSuffix(r.URL.RawQuery, "=db"):
			w.Header().Set("Content-Type", "application/json")
			w.WriteHeader(http.StatusNotFound)
			_, _ = io.WriteString(w, `{"message": "no volumes are recorded"}`)
		case path == "":
			_, _ = io.WriteString(w, `{"copies": [{"volume": "data", "nodeId": "1", "hostname": "m1", "role": "HOME"}]}`)
		case path == "/places":
			_, _ = io.WriteString(w, `{"places": [{"service": "proxy", "kind": "VOLUME", "name": "cache"},
				{"service": "db", "kind": "VOLUME", "name": "data", "nodeId": "1"}]}`)
		case path == "/nodes":
			_, _ = io.WriteString(w, `{"volumes": [{"name": "cache", "nodeId": "1", "hostname": "m1", "driver": "local", "tasks": ["proxy"]},
				{"name": "cache", "nodeId": "2", "hostname": "w1", "driver": "local"},
				{"name": "data", "nodeId": "1", "hostname": "m1", "driver": "local", "tasks": ["db.1", "agent"]},
				{"name": "data", "nodeId": "2", "hostname": "w1", "driver": "local"},
				{"name": "share", "nodeId": "1", "hostname": "m1", "driver": "nfs", "tasks": ["db.1"]}]}`)
		default:
			_, _ = io.WriteString(w, "{}")
		}
	}))
	t.Cleanup(server.Close)
	for name, want := range map[string]string{
		"proxy": "cache m1 not; cache w1 not", "cache": "cache m1 not; cache w1 not",
		"db": "data m1 home; share m1 driver", "agent": "data m1 home",
	} {
		out, err := clitest.Run(t, "tcp://"+server.Listener.Addr().String(), "volume", "ls", name)
		var rows []string
		for _, line := range strings.Split(strings.TrimSpace(out), "\n")[1:] {
			if !strings.HasPrefix(line, "note:") {
				rows = append(rows, strings.Join(strings.Fields(line)[:3], " "))
			}
		}
		if err != nil || strings.Join(rows, "; ") != want {
			t.Errorf("%s: want %s, got the error %v and\n%s", name, want, err, out)
		}
	}
}
