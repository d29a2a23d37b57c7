package adopt

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"
	"github.com/moby/moby/api/types/volume"
	"github.com/moby/moby/client"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/sim/fakeswarm"
)

// host replays what a real Docker Engine has answered about testdata/projects, beside a fake Skep node.
// TestAdoptRealisticHost in e2e/interop records the files.
type host struct {
	t *testing.T
	// dir has a copy of the projects.
	dir string
	// containers are keyed by the keys of their services, and others by their paths in the API.
	containers map[string]*container.InspectResponse
	others     map[string]json.RawMessage
	skep       *fakeswarm.Swarm
	record     *skepv1.ImportedProject
	hasIPv6    bool // the host has an IPv6 address
}

func newHost(t *testing.T, recording string) *host {
	t.Helper()
	h := &host{t: t, dir: t.TempDir(), containers: map[string]*container.InspectResponse{}, skep: fakeswarm.New()}
	h.skep.Plan = "{}"
	data, err := os.ReadFile(recording)
	h.must(err)
	h.must(os.CopyFS(h.dir, os.DirFS("testdata/projects")))
	h.must(json.Unmarshal([]byte(strings.ReplaceAll(string(data), "/projects/", h.dir+"/")), &h.others))
	for path, body := range h.others {
		if strings.HasPrefix(path, "/containers/") {
			c := new(container.InspectResponse)
			h.must(json.Unmarshal(body, c))
			h.containers[c.Config.Labels[serviceLabel]] = c
		}
	}
	return h
}

func (h *host) must(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}

// edit replaces a text in a file of the projects.
func (h *host) edit(name, old, text string) {
	h.t.Helper()
	data, err := os.ReadFile(filepath.Join(h.dir, name))
	if h.must(err); !strings.Contains(string(data), old) {
		h.t.Fatalf("%s lacks %q", name, old)
	}
	h.must(os.WriteFile(filepath.Join(h.dir, name), []byte(strings.Replace(string(data), old, text, 1)), 0o600))
}

var apiVersion = regexp.MustCompile(`^/v1\.\d+`)

func (h *host) serveDocker(w http.ResponseWriter, r *http.Request) {
	path, responses := apiVersion.ReplaceAllString(r.URL.Path, ""), map[string]any{}
	var containers []container.Summary
	var volumes volume.ListResponse
	for at, body := range h.others {
		responses[at] = body
		var v volume.Volume
		var i image.InspectResponse
		if strings.HasPrefix(at, "/volumes/") && json.Unmarshal(body, &v) == nil {
			volumes.Volumes = append(volumes.Volumes, v)
		} else if strings.HasPrefix(at, "/images/") && json.Unmarshal(body, &i) == nil {
			responses["/images/"+i.ID+"/json"] = body
		}
	}
	for _, c := range h.containers {
		containers, responses["/containers/"+c.ID+"/json"] = append(containers, container.Summary{ID: c.ID}), c
	}
	responses["/containers/json"], responses["/volumes"], responses["/_ping"] = containers, volumes, "OK"
	w.Header().Set("Api-Version", "1.51")
	if responses[path] == nil {
		w.WriteHeader(http.StatusNotFound)
	}
	_ = json.NewEncoder(w).Encode(responses[path])
}

func (h *host) serveSkep(w http.ResponseWriter, r *http.Request) {
	r.URL.Path = fakeswarm.Path(r)
	switch path := apiVersion.ReplaceAllString(r.URL.Path, ""); {
	case path == "/skep/v1/imports/volumes":
		_, _ = io.WriteString(w, `{"files": 1, "size": 1000, "free": 1000000000}`)
	case path == "/skep/v1/imported-projects/"+h.record.GetStack():
		_, _ = io.WriteString(w, protojson.Format(h.record))
	case path == "/skep/v1/volumes" || path == "/volumes":
		_, _ = io.WriteString(w, "{}")
	case path == "/nodes":
		_, _ = fmt.Fprintf(w, `[{"ID": "n1", "Description": {"Hostname": "n1", "Engine": {"Labels": {%q: "%d", %q: "%t"}}}}]`,
			feature.LevelLabel, feature.LevelNewest, netspec.IPv6HostLabel, h.hasIPv6)
	default:
		h.skep.ServeHTTP(w, r)
	}
}

func (h *host) engines() (docker, node Engine) {
	connect := func(serve http.HandlerFunc) *client.Client {
		server := httptest.NewServer(serve)
		h.t.Cleanup(server.Close)
		api, err := client.New(client.WithHost("tcp://" + server.Listener.Addr().String()))
		h.must(err)
		return api
	}
	return Engine{API: connect(h.serveDocker)},
		Engine{API: connect(h.serveSkep), Info: system.Info{Swarm: swarm.Info{NodeID: "n1", ControlAvailable: true, Nodes: 1}}}
}
