package cmdutil

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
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
}

// startDaemon takes "dead", "worker", "leaderless" or the ID of a swarm that the daemon manages.
func startDaemon(t *testing.T, kind string) *daemon {
	t.Helper()
	socket := filepath.Join(t.TempDir(), "s")
	d := &daemon{host: "unix://" + socket}
	if kind == "dead" {
		return d
	}
	info := system.Info{Name: d.host, Swarm: swarm.Info{LocalNodeState: swarm.LocalNodeStateActive, ControlAvailable: kind != "worker"}}
	if kind != "worker" && kind != "leaderless" {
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
		{"dead leaderless leaderless", 1, "it has no leader"},
		{"dead worker", -1, "no manager is available"},
	} {
		var daemons []*daemon
		for kind := range strings.FieldsSeq(c.kinds) {
			daemons = append(daemons, startDaemon(t, kind))
		}
		a, stderr := appFor(t, t.TempDir(), daemons...)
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
	if d, err = a.Manager(t.Context()); err != nil {
		t.Fatal(err)
	}
	wantThird("the next command")

	a, _ = appFor(t, config, daemons...)
	if d, err = a.Connect(); err != nil {
		t.Fatal(err)
	}
	if info, err := d.Info(t.Context(), client.InfoOptions{}); err == nil {
		t.Errorf("a command about one node went to %s", info.Info.Name)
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
