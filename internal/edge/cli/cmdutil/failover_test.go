package cmdutil

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/api/types/system"
	"github.com/moby/moby/client"
)

// daemon is a node of a swarm. It dies when it receives a change.
type daemon struct {
	host    string
	changes atomic.Int32
	// A daemon that isCutOff has lost its leader. One that isSlow does not respond to the next request.
	isCutOff, isSlow atomic.Bool
}

// startDaemon takes "dead", "worker", "leaderless", "stranger" (also leaderless) or the ID of a swarm that the daemon manages.
func startDaemon(t *testing.T, kind string) *daemon {
	t.Helper()
	socket := filepath.Join(t.TempDir(), "s")
	d := &daemon{host: "unix://" + socket}
	if kind == "dead" {
		return d
	}
	info := system.Info{Name: d.host, Swarm: swarm.Info{NodeID: kind, LocalNodeState: swarm.LocalNodeStateActive, ControlAvailable: kind != "worker"}}
	if kind != "worker" && kind != "leaderless" && kind != "stranger" {
		info.Swarm.Cluster = &swarm.ClusterInfo{ID: kind}
	}
	l, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	server := new(http.Server)
	server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPost {
			d.changes.Add(1)
			server.Close()
		}
		if d.isSlow.Swap(false) {
			<-r.Context().Done()
		}
		info := info
		if d.isCutOff.Load() {
			info.Swarm.Cluster = nil
			if strings.HasSuffix(r.URL.Path, "/swarm") {
				w.WriteHeader(http.StatusServiceUnavailable)
			}
		}
		json.NewEncoder(w).Encode(info)
	})
	go server.Serve(l)
	t.Cleanup(func() { server.Close() })
	return d
}

func appFor(t *testing.T, config string, daemons ...*daemon) (*App, *bytes.Buffer) {
	t.Helper()
	var hosts []string
	for _, d := range daemons {
		hosts = append(hosts, d.host)
	}
	stderr, env := new(bytes.Buffer), map[string]string{"DOCKER_CONFIG": config, "SKEP_HOST": strings.Join(hosts, ",")}
	a := &App{Env: Env{Err: stderr, Getenv: func(key string) string { return env[key] }}}
	t.Cleanup(a.disconnect)
	return a, stderr
}

// knowSwarm records an earlier use of the hosts, at which they led to swarm a.
func knowSwarm(a *App) {
	a.knownSwarm(a.Hosts()).record(swarm.Info{Cluster: &swarm.ClusterInfo{ID: "a"}, RemoteManagers: []swarm.Peer{{NodeID: "leaderless"}}})
}

func TestManagerChoice(t *testing.T) {
	for _, c := range []struct {
		kinds string
		want  int // -1 for none
		says  string
	}{
		{"a a", 0, ""},
		{"dead a", 1, "switched to the manager at"},
		{"worker a", 1, "it is not a manager"},
		{"leaderless dead a", 2, "it has no leader"},
		{"dead leaderless leaderless", 1, "it has no leader"}, //nolint:dupword // two such managers
		{"dead worker", -1, "no manager is available"},
		{"dead stranger", -1, "cannot be verified"},
		{"stranger leaderless", 1, "cannot be verified"},
		{"new: a dead", 0, ""},
		{"new: dead a a", 1, "switched to the manager at"},
		{"new: other a a", -1, "different swarms"},
		{"new: dead other", -1, "name it alone"},
		{"new: leaderless dead", -1, "name it alone"},
	} {
		var daemons []*daemon
		kinds, isNew := strings.CutPrefix(c.kinds, "new:")
		for kind := range strings.FieldsSeq(kinds) {
			daemons = append(daemons, startDaemon(t, kind))
		}
		a, stderr := appFor(t, t.TempDir(), daemons...)
		if !isNew {
			knowSwarm(a)
		}
		d, err := a.Manager(t.Context())
		got := slices.IndexFunc(daemons, func(x *daemon) bool { return err == nil && x.host == d.DaemonHost() })
		if got != c.want || !strings.Contains(fmt.Sprint(stderr, err), c.says) || c.says == "" && stderr.Len() > 0 {
			t.Errorf("%s: chose %d, want %d and %q: %v\n%s", c.kinds, got, c.want, c.says, err, stderr)
		}
	}
}

func TestChangeIsNotRepeated(t *testing.T) {
	config, daemons := t.TempDir(), []*daemon{startDaemon(t, "a"), startDaemon(t, "other"), startDaemon(t, "a")}
	a, stderr := appFor(t, config, daemons...)
	knowSwarm(a)
	d, err := a.Manager(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := d.ServiceCreate(t.Context(), client.ServiceCreateOptions{}); err == nil || daemons[0].changes.Load() != 1 || daemons[2].changes.Load() != 0 {
		t.Errorf("%v, after %d and %d requests", err, daemons[0].changes.Load(), daemons[2].changes.Load())
	}
	wantThird := func(what string) {
		t.Helper()
		if info, err := d.Info(t.Context(), client.InfoOptions{}); info.Info.Name != daemons[2].host || !strings.Contains(stderr.String(), "swarm other") {
			t.Errorf("%s went to %q: %v\n%s", what, info.Info.Name, err, stderr)
		}
	}
	wantThird("the next request")
	a, stderr = appFor(t, config, daemons...)
	d, err = a.Manager(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	wantThird("the next command")

	a, _ = appFor(t, config, daemons...)
	d, err = a.Connect()
	if err != nil {
		t.Fatal(err)
	}
	if info, err := d.Info(t.Context(), client.InfoOptions{}); err == nil {
		t.Errorf("a command about one node went to %s", info.Info.Name)
	}
}

func TestSlowManagerIsUsed(t *testing.T) {
	slow := startDaemon(t, "a")
	slow.isSlow.Store(true)
	a, _ := appFor(t, t.TempDir(), slow, startDaemon(t, "dead"))
	if _, err := a.Manager(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestUnavailableManagerIsLeft(t *testing.T) {
	first, second := startDaemon(t, "a"), startDaemon(t, "a")
	a, _ := appFor(t, t.TempDir(), first, second)
	d, err := a.Manager(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	first.isCutOff.Store(true)
	if _, err := d.SwarmInspect(t.Context(), client.SwarmInspectOptions{}); err == nil {
		t.Error("the request was repeated")
	}
	if info, err := d.Info(t.Context(), client.InfoOptions{}); info.Info.Name != second.host {
		t.Errorf("the next request went to %q: %v", info.Info.Name, err)
	}
}

// The test runs in a new process, because net/http reads the proxy from the environment only once.
func TestManagersBehindProxy(t *testing.T) {
	if os.Getenv("TEST_PROXY") != "" {
		a, _ := appFor(t, t.TempDir(), &daemon{host: "tcp://m1.invalid:2375"}, &daemon{host: "tcp://m2.invalid:2375"})
		if _, _, err := a.ManagerInfo(t.Context()); err != nil {
			t.Error(err)
		}
		return
	}
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		json.NewEncoder(w).Encode(system.Info{Swarm: swarm.Info{
			LocalNodeState: swarm.LocalNodeStateActive, ControlAvailable: true, Cluster: &swarm.ClusterInfo{ID: "a"},
		}})
	}))
	defer proxy.Close()
	c := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	c.Env = []string{"TEST_PROXY=1", "HTTP_PROXY=" + proxy.URL}
	if out, err := c.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

func TestHostLists(t *testing.T) {
	for list, want := range map[string][]string{
		"ssh://root@a, ssh://b:2222": {"ssh://root@a", "ssh://b:2222"},
		"unix:///a,b":                {"unix:///a,b"},
		"ssh://a,b":                  nil,
		"ssh://a,":                   nil,
		"ssh://a,http://b":           nil,
	} {
		if e, err := listEndpoint(list); (err != nil) != (want == nil) || err == nil && !slices.Equal(e.Hosts(), want) {
			t.Errorf("%s: %q, %v", list, e.Hosts(), err)
		}
	}
}
