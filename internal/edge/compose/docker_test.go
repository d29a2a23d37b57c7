package compose

import (
	"context"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/specdiff"
	"github.com/skep-dev/skep/internal/edge/dockerapi/convert"
)

// sent is what `docker stack deploy` sends to a swarm.
type sent struct {
	mu       sync.Mutex
	networks []network.CreateRequest
	secrets  map[string]swarm.SecretSpec
	configs  map[string]swarm.ConfigSpec
	services map[string]swarm.ServiceSpec // by key
}

// dockerDeploy runs `docker stack deploy` against a server that accepts everything, and returns what it
// sent and what it printed to standard error.
func dockerDeploy(t *testing.T, stack, file string, env ...string) (*sent, string, error) {
	t.Helper()
	docker, err := exec.LookPath("docker")
	if err != nil {
		t.Skip("the docker client is not installed")
	}
	dir := t.TempDir()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "unix", filepath.Join(dir, "s"))
	if err != nil {
		t.Fatal(err)
	}
	s := &sent{secrets: map[string]swarm.SecretSpec{}, configs: map[string]swarm.ConfigSpec{}, services: map[string]swarm.ServiceSpec{}}
	server := &http.Server{Handler: s.routes(stack)}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(listener) })
	defer serving.Wait()
	defer server.Close()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	cmd := exec.CommandContext(ctx, docker, "-H", "unix://"+filepath.Join(dir, "s"), "stack", "deploy",
		"--resolve-image", "never", "-c", file, stack)
	cmd.Env = append([]string{"DOCKER_CONFIG=" + dir, "HOME=" + dir, "PATH=" + os.Getenv("PATH")}, env...)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	err = cmd.Run()
	return s, stderr.String(), err
}

func (s *sent) routes(stack string) http.Handler {
	mux := http.NewServeMux()
	answer := func(w http.ResponseWriter, code int, v any) {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(code)
		_ = json.NewEncoder(w).Encode(v) // the client says what it misses
	}
	mux.HandleFunc("/_ping", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Api-Version", "1.50")
		w.Header().Set("Ostype", "linux")
		w.Header().Set("Swarm", "active/manager")
	})
	mux.HandleFunc("GET /{v}/info", func(w http.ResponseWriter, _ *http.Request) {
		answer(w, http.StatusOK, map[string]any{"Swarm": map[string]any{"LocalNodeState": "active", "ControlAvailable": true}})
	})
	mux.HandleFunc("GET /{v}/networks", func(w http.ResponseWriter, _ *http.Request) { answer(w, http.StatusOK, []any{}) })
	mux.HandleFunc("GET /{v}/networks/{id}", func(w http.ResponseWriter, r *http.Request) {
		answer(w, http.StatusOK, map[string]any{"Name": r.PathValue("id"), "Id": r.PathValue("id"), "Scope": "swarm"})
	})
	mux.HandleFunc("GET /{v}/services", func(w http.ResponseWriter, _ *http.Request) { answer(w, http.StatusOK, []any{}) })
	mux.HandleFunc("GET /{v}/secrets/{id}", func(w http.ResponseWriter, _ *http.Request) {
		answer(w, http.StatusNotFound, map[string]any{"message": "no such secret"})
	})
	mux.HandleFunc("GET /{v}/configs/{id}", func(w http.ResponseWriter, _ *http.Request) {
		answer(w, http.StatusNotFound, map[string]any{"message": "no such config"})
	})
	for _, kind := range []string{"secrets", "configs"} {
		// Whatever a service refers to is there, under its name as its id.
		mux.HandleFunc("GET /{v}/"+kind, func(w http.ResponseWriter, r *http.Request) {
			var filters struct{ Name map[string]bool }
			_ = json.Unmarshal([]byte(r.URL.Query().Get("filters")), &filters) // none: nothing is asked for
			out := []any{}
			for name := range filters.Name {
				out = append(out, map[string]any{"ID": "id-" + name, "Spec": map[string]any{"Name": name}})
			}
			answer(w, http.StatusOK, out)
		})
	}
	mux.HandleFunc("POST /{v}/{kind}/create", func(w http.ResponseWriter, r *http.Request) {
		s.mu.Lock()
		defer s.mu.Unlock()
		read := json.NewDecoder(r.Body)
		var err error
		switch r.PathValue("kind") {
		case "networks":
			var one network.CreateRequest
			err = read.Decode(&one)
			s.networks = append(s.networks, one)
		case "secrets":
			var one swarm.SecretSpec
			err = read.Decode(&one)
			s.secrets[one.Name] = one
		case "configs":
			var one swarm.ConfigSpec
			err = read.Decode(&one)
			s.configs[one.Name] = one
		case "services":
			var one swarm.ServiceSpec
			err = read.Decode(&one)
			s.services[strings.TrimPrefix(one.Name, stack+"_")] = one
		}
		if err != nil {
			answer(w, http.StatusBadRequest, map[string]any{"message": err.Error()})
			return
		}
		answer(w, http.StatusCreated, map[string]any{"Id": "x", "ID": "x"})
	})
	return mux
}

// forOldClient copies testdata, and returns the copy of a compose file in it, without the keys that Debian 12's client,
// 20.10, does not know.
func forOldClient(t *testing.T, file string) string {
	t.Helper()
	dir := t.TempDir()
	text, err := os.ReadFile(file)
	file, source := filepath.Join(dir, strings.TrimPrefix(file, "testdata")), os.DirFS("testdata")
	text = []byte(strings.NewReplacer(`"3.13"`, `"3.9"`, ", start_interval: 1s", "", "replicated-job", "replicated", "global-job", "global",
		"[::1]", "::1",
		", driver_opts: {com.docker.network.endpoint.ifname: web0}", "").Replace(string(text)))
	if err := errors.Join(err, os.CopyFS(dir, source), os.WriteFile(file, text, 0o600)); err != nil {
		t.Fatal(err)
	}
	return file
}

// TestSameAsDocker: both tools must ask for the same, or changing between them replaces all tasks.
func TestSameAsDocker(t *testing.T) {
	file := "testdata/both/compose.yaml"
	docker, stderr, err := dockerDeploy(t, "shop", file, "FROM_ENV=set")
	if strings.Contains(stderr, "unsupported Compose file version") {
		file = forOldClient(t, file)
		docker, stderr, err = dockerDeploy(t, "shop", file, "FROM_ENV=set")
		for i, n := range docker.networks {
			if n.EnableIPv6 != nil && !*n.EnableIPv6 { // that client always sends it
				docker.networks[i].EnableIPv6 = nil
			}
		}
	}
	if err != nil {
		t.Fatalf("docker stack deploy: %v\n%s", err, stderr)
	}
	own, err := Load(t.Context(), Options{Files: []string{file}, Name: "shop", Env: []string{"FROM_ENV=set"}})
	if err != nil {
		t.Fatal(err)
	}
	if len(own.Services) != len(docker.services) {
		t.Errorf("skep has %d services, docker %d", len(own.Services), len(docker.services))
	}
	for _, s := range own.Services {
		theirs, ok := docker.services[s.Key]
		if !ok {
			t.Errorf("docker has no service %s", s.Key)
			continue
		}
		for _, r := range s.Spec.TaskTemplate.ContainerSpec.Secrets {
			r.SecretID = "id-" + r.SecretName
		}
		for _, r := range s.Spec.TaskTemplate.ContainerSpec.Configs {
			r.ConfigID = "id-" + r.ConfigName
		}
		if diff := cmp.Diff(stored(t, theirs), stored(t, s.Spec), protocmp.Transform()); diff != "" {
			t.Errorf("%s: -docker +skep: %s", s.Key, diff)
		}
	}
	for _, n := range own.Networks {
		if i := slices.IndexFunc(docker.networks, func(d network.CreateRequest) bool { return d.Name == n.Spec.Name }); i < 0 {
			t.Errorf("docker makes no network %s", n.Spec.Name)
		} else if diff := cmp.Diff(docker.networks[i], n.Spec, cmpopts.EquateEmpty(),
			cmpopts.EquateComparable(netip.Addr{}, netip.Prefix{})); diff != "" {
			t.Errorf("%s: %s", n.Spec.Name, diff)
		}
	}
	for _, s := range own.Secrets {
		if diff := cmp.Diff(docker.secrets[s.Spec.Name], s.Spec, cmpopts.EquateEmpty()); diff != "" && !s.External {
			t.Errorf("secret %s: %s", s.Spec.Name, diff)
		}
	}
	for _, c := range own.Configs {
		if diff := cmp.Diff(docker.configs[c.Spec.Name], c.Spec, cmpopts.EquateEmpty()); diff != "" && !c.External {
			t.Errorf("config %s: %s", c.Spec.Name, diff)
		}
	}
}

func stored(t *testing.T, s swarm.ServiceSpec) *api.ServiceSpec {
	t.Helper()
	out, err := convert.StoreServiceSpec(s, nil)
	if err != nil {
		t.Fatal(err)
	}
	return specdiff.Normal(out)
}
