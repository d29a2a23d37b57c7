// Package fakeswarm provides a fake daemon for the tests of the CLI. It keeps services, secrets, configs and networks
// in memory, and serves one request at a time. It schedules nothing: tasks run at once unless the test decides
// otherwise.
package fakeswarm

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
)

// Swarm implements the parts of the Docker Engine API and the Skep API that the commands use. A test may access its
// exported fields between requests.
type Swarm struct {
	State    swarm.LocalNodeState
	Manager  bool
	Spec     swarm.Spec
	Services map[string]*swarm.Service
	Secrets  map[string]*swarm.Secret
	Configs  map[string]*swarm.Config
	Networks map[string]network.Inspect
	Tasks    []swarm.Task
	// NewTasks returns the tasks of a service that was created or updated.
	NewTasks func(s *swarm.Service) []swarm.Task
	// Rollout, if set, edits the progress of a service before it is returned.
	Rollout func(*skepv1.RolloutProgress)

	// The responses of three endpoints. An endpoint without one does not exist.
	Overview, Summaries, Distribution string
	// Plan and Variables are the responses to requests for a plan and for the stored variables. The defaults are empty.
	Plan, Variables string
	// ProtectsVolumes is the swarm's default for the protection of volumes.
	ProtectsVolumes bool
	// RegistryStatus is the HTTP status with which the registry rejects a request for an image's digest.
	RegistryStatus int
	// Conflicts is the number of service updates that still fail with a version conflict.
	Conflicts int

	// Calls records the method and path of each request.
	Calls []string
	// Command is the latest request to run a command in a container.
	Command container.ExecCreateRequest
	// Submitted is the latest deployment.
	Submitted skepclient.DeploymentRequest
	// Logins records the registry logins, and with a leading minus the logouts.
	Logins []string

	mu         sync.Mutex
	index      uint64
	deployment *skepv1.Deployment
}

// New returns the only manager of a swarm without services.
func New() *Swarm {
	return &Swarm{
		State: swarm.LocalNodeStateActive, Manager: true, Services: map[string]*swarm.Service{},
		Secrets: map[string]*swarm.Secret{}, Configs: map[string]*swarm.Config{}, Networks: map[string]network.Inspect{}, NewTasks: AllRunning,
	}
}

// Start serves a new Swarm on a unix socket until the test ends, and returns it with its address.
func Start(t *testing.T) (*Swarm, string) {
	t.Helper()
	f := New()
	socket := filepath.Join(t.TempDir(), "s")
	l, err := new(net.ListenConfig).Listen(t.Context(), "unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	s := &httptest.Server{Listener: l, Config: &http.Server{Handler: f, ReadHeaderTimeout: time.Minute}}
	s.Start()
	t.Cleanup(s.Close)
	return f, "unix://" + socket
}

// AllRunning returns a running task for each replica of a service.
func AllRunning(s *swarm.Service) []swarm.Task {
	n := uint64(1)
	if r := s.Spec.Mode.Replicated; r != nil && r.Replicas != nil {
		n = *r.Replicas
	}
	var out []swarm.Task
	for i := range n {
		out = append(out, swarm.Task{
			ID: fmt.Sprintf("%s-t%d", s.ID, i+1), ServiceID: s.ID, Slot: int(i + 1), NodeID: "n1", DesiredState: swarm.TaskStateRunning,
			Status: swarm.TaskStatus{State: swarm.TaskStateRunning, Timestamp: time.Now()}, Meta: swarm.Meta{CreatedAt: time.Now()},
		})
	}
	return out
}

func respond(w http.ResponseWriter, code int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Api-Version", "1.51")
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(v)
}

func reject(w http.ResponseWriter, code int, format string, args ...any) {
	respond(w, code, map[string]string{"message": fmt.Sprintf(format, args...)})
}

// ServeHTTP implements [http.Handler].
func (f *Swarm) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	r.URL.Path = Path(r)
	f.mu.Lock()
	defer f.mu.Unlock()
	path := r.URL.Path
	if strings.HasPrefix(path, "/v1.") {
		path = path[strings.Index(path[1:], "/")+1:]
	}
	f.Calls = append(f.Calls, r.Method+" "+path)
	var filters map[string]map[string]bool
	_ = json.Unmarshal([]byte(r.URL.Query().Get("filters")), &filters)
	kind, rest, _ := strings.Cut(path[1:], "/")
	switch {
	case kind == "skep":
		f.serveSkep(w, r, path)
	case kind == "_ping":
		w.Header().Set("Api-Version", "1.51")
	case kind == "info":
		respond(w, 200, system.Info{Name: "n1", ServerVersion: "1", DockerRootDir: "/data", Swarm: swarm.Info{
			NodeID: "n1", NodeAddr: "10.0.0.1", LocalNodeState: f.State, ControlAvailable: f.Manager, Managers: 1, Nodes: 1,
		}})
	case kind == "nodes" && rest == "":
		respond(w, 200, []swarm.Node{f.node()})
	case kind == "nodes":
		respond(w, 200, f.node())
	case path == "/swarm/init":
		f.State = swarm.LocalNodeStateActive
		respond(w, 200, "n1")
	case path == "/swarm/join":
		f.State, f.Manager = swarm.LocalNodeStateActive, false
	case path == "/swarm/leave":
		f.State = swarm.LocalNodeStateInactive
	case path == "/swarm/update":
		f.Spec = swarm.Spec{}
		_ = json.NewDecoder(r.Body).Decode(&f.Spec) // the client has encoded it
	case kind == "swarm":
		tokens := swarm.JoinTokens{Worker: "SWMTKN-1-w", Manager: "SWMTKN-1-m"}
		respond(w, 200, swarm.Swarm{ClusterInfo: swarm.ClusterInfo{Spec: f.Spec}, JoinTokens: tokens})
	case kind == "distribution" && f.Distribution != "":
		_, _ = w.Write([]byte(f.Distribution))
	case kind == "distribution" && f.RegistryStatus != 0:
		reject(w, f.RegistryStatus, "the registry refuses")
	case kind == "tasks" && rest != "":
		i := slices.IndexFunc(f.Tasks, func(t swarm.Task) bool { return t.ID == rest })
		if i < 0 {
			reject(w, 404, "task %s not found", rest)
			return
		}
		respond(w, 200, f.Tasks[i])
	case kind == "tasks":
		out := []swarm.Task{}
		for _, t := range f.Tasks {
			s := f.Services[t.ServiceID]
			if ids := filters["service"]; len(ids) > 0 && !ids[t.ServiceID] && (s == nil || !ids[s.Spec.Name]) {
				continue
			}
			out = append(out, t)
		}
		respond(w, 200, out)
	case kind == "containers" || kind == "exec":
		f.serveExec(w, r, rest)
	case kind == "services":
		f.serveServices(w, r, rest, filters)
	case kind == "secrets":
		f.serveSecrets(w, r, rest)
	case kind == "configs":
		f.serveConfigs(w, r, rest)
	case kind == "networks":
		f.serveNetworks(w, r, rest, filters)
	default:
		reject(w, 404, "page not found")
	}
}

func (f *Swarm) node() swarm.Node {
	return swarm.Node{
		ID: "n1", Description: swarm.NodeDescription{Hostname: "n1"}, Status: swarm.NodeStatus{State: swarm.NodeStateReady, Addr: "10.0.0.1"},
		Spec:          swarm.NodeSpec{Role: swarm.NodeRoleManager, Availability: swarm.NodeAvailabilityActive},
		ManagerStatus: &swarm.ManagerStatus{Leader: true, Reachability: swarm.ReachabilityReachable, Addr: "10.0.0.1:2377"},
	}
}

// Find returns the service with an id or name, or nil.
func (f *Swarm) Find(name string) *swarm.Service {
	for _, s := range f.Services {
		if s.ID == name || s.Spec.Name == name {
			return s
		}
	}
	return nil
}

// store gives a service a spec and new tasks.
func (f *Swarm) store(s *swarm.Service, spec swarm.ServiceSpec) {
	f.index++
	f.Services[s.ID], s.Spec, s.Version.Index = s, spec, f.index
	f.Tasks = slices.DeleteFunc(f.Tasks, func(t swarm.Task) bool { return t.ServiceID == s.ID })
	f.Tasks = append(f.Tasks, f.NewTasks(s)...)
}

func (f *Swarm) serveServices(w http.ResponseWriter, r *http.Request, rest string, filters map[string]map[string]bool) {
	id, verb, _ := strings.Cut(rest, "/")
	s := f.Find(id)
	switch {
	case r.Method == http.MethodGet && rest == "":
		out := []swarm.Service{}
		for _, name := range slices.Sorted(maps.Keys(f.Services)) {
			s := f.Services[name]
			ok := true
			for label := range filters["label"] {
				k, v, _ := strings.Cut(label, "=")
				ok = ok && s.Spec.Labels[k] == v
			}
			if ok {
				out = append(out, *s)
			}
		}
		respond(w, 200, out)
	case rest == "create":
		var spec swarm.ServiceSpec
		_ = json.NewDecoder(r.Body).Decode(&spec)
		s := &swarm.Service{ID: "id-" + spec.Name}
		f.store(s, spec)
		respond(w, 201, swarm.ServiceCreateResponse{ID: s.ID})
	case s == nil:
		reject(w, 404, "service %s not found", id)
	case verb == "update" && (f.Conflicts > 0 || r.URL.Query().Get("version") != s.Version.String()):
		f.Conflicts--
		reject(w, 500, "rpc error: code = Unknown desc = update out of sequence")
	case verb == "update":
		var spec swarm.ServiceSpec
		_ = json.NewDecoder(r.Body).Decode(&spec)
		f.store(s, spec)
		respond(w, 200, map[string]any{})
	case r.Method == http.MethodDelete:
		delete(f.Services, s.ID)
		f.Tasks = slices.DeleteFunc(f.Tasks, func(t swarm.Task) bool { return t.ServiceID == s.ID })
	default:
		respond(w, 200, s)
	}
}

func (f *Swarm) serveSecrets(w http.ResponseWriter, r *http.Request, rest string) {
	id, verb, _ := strings.Cut(rest, "/")
	s := f.Secrets[strings.TrimPrefix(id, "id-")]
	switch {
	case rest == "":
		respond(w, 200, slices.Collect(maps.Values(f.Secrets)))
	case rest == "create":
		var spec swarm.SecretSpec
		_ = json.NewDecoder(r.Body).Decode(&spec)
		f.Secrets[spec.Name] = &swarm.Secret{ID: "id-" + spec.Name, Spec: spec}
		respond(w, 201, swarm.SecretCreateResponse{ID: "id-" + spec.Name})
	case s == nil:
		reject(w, 404, "secret %s not found", id)
	case verb == "update":
		var spec swarm.SecretSpec
		_ = json.NewDecoder(r.Body).Decode(&spec)
		if string(spec.Data) != string(s.Spec.Data) {
			reject(w, 400, "rpc error: code = InvalidArgument desc = only updates to Labels are allowed")
		}
	case r.Method == http.MethodDelete:
		delete(f.Secrets, s.Spec.Name)
		w.WriteHeader(http.StatusNoContent)
	default:
		respond(w, 200, s)
	}
}

func (f *Swarm) serveConfigs(w http.ResponseWriter, r *http.Request, rest string) {
	id, verb, _ := strings.Cut(rest, "/")
	c := f.Configs[strings.TrimPrefix(id, "id-")]
	switch {
	case rest == "":
		respond(w, 200, slices.Collect(maps.Values(f.Configs)))
	case rest == "create":
		var spec swarm.ConfigSpec
		_ = json.NewDecoder(r.Body).Decode(&spec)
		f.Configs[spec.Name] = &swarm.Config{ID: "id-" + spec.Name, Spec: spec}
		respond(w, 201, swarm.ConfigCreateResponse{ID: "id-" + spec.Name})
	case c == nil:
		reject(w, 404, "config %s not found", id)
	case verb == "update":
	case r.Method == http.MethodDelete:
		delete(f.Configs, c.Spec.Name)
		w.WriteHeader(http.StatusNoContent)
	default:
		respond(w, 200, c)
	}
}

func (f *Swarm) serveNetworks(w http.ResponseWriter, r *http.Request, rest string, filters map[string]map[string]bool) {
	name := strings.TrimPrefix(rest, "id-")
	n, ok := f.Networks[name]
	switch {
	case rest == "":
		out := []network.Inspect{}
		for _, n := range f.Networks {
			ok := true
			for label := range filters["label"] {
				k, v, _ := strings.Cut(label, "=")
				ok = ok && n.Labels[k] == v
			}
			if ok {
				out = append(out, n)
			}
		}
		respond(w, 200, out)
	case rest == "create":
		var req network.CreateRequest
		_ = json.NewDecoder(r.Body).Decode(&req)
		n.Name, n.ID, n.Scope, n.Driver, n.Labels, n.Attachable = req.Name, "id-"+req.Name, "swarm", req.Driver, req.Labels, req.Attachable
		f.Networks[req.Name] = n
		respond(w, 201, network.CreateResponse{ID: n.ID})
	case !ok:
		reject(w, 404, "network %s not found", rest)
	case r.Method == http.MethodDelete:
		delete(f.Networks, name)
		w.WriteHeader(http.StatusNoContent)
	default:
		respond(w, 200, n)
	}
}

// serveExec accepts any command, echoes its input, and exits with 7.
func (f *Swarm) serveExec(w http.ResponseWriter, r *http.Request, rest string) {
	id, verb, _ := strings.Cut(rest, "/")
	switch verb {
	case "exec":
		f.Command = container.ExecCreateRequest{}
		_ = json.NewDecoder(r.Body).Decode(&f.Command)
		respond(w, 201, container.ExecCreateResponse{ID: id})
	case "start":
		_, _ = io.Copy(io.Discard, r.Body)
		conn, rw, err := http.NewResponseController(w).Hijack()
		if err != nil {
			return
		}
		defer conn.Close() //nolint:errcheck // the client may have closed it
		_, _ = io.WriteString(conn, "HTTP/1.1 101 UPGRADED\r\nContent-Type: application/vnd.docker.multiplexed-stream\r\nConnection: "+
			"Upgrade\r\nUpgrade: tcp\r\n\r\n")
		text := "ran on " + id + "\n"
		if f.Command.AttachStdin {
			given, _ := io.ReadAll(rw)
			text += string(given)
		}
		_, _ = conn.Write(append([]byte{1, 0, 0, 0, 0, 0, 0, byte(len(text))}, text...))
	case "json":
		code := 7
		respond(w, 200, container.ExecInspectResponse{ID: id, ExitCode: &code})
	default:
		reject(w, 404, "page not found")
	}
}

// Path returns the path of a request as the API reference has it, without the client's release.
func Path(r *http.Request) string {
	return strings.Replace(r.URL.Path, skepclient.VersionedPrefix, "/skep/v1", 1)
}
