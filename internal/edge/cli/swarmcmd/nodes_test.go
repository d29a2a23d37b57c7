package swarmcmd_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/edge/cli"
	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
)

// onManager runs a command that must change nothing on the manager m1, which responds to /disks with disks.
func onManager(t *testing.T, command, disks string) error {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet && r.Method != http.MethodHead {
			t.Errorf("%s sent %s %s", command, r.Method, r.URL)
		}
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, map[string]string{
			"info":  `{"Swarm": {"NodeID": "id1", "LocalNodeState": "active", "ControlAvailable": true}}`,
			"m1":    `{"ID": "id1", "Spec": {"Role": "manager"}}`,
			"disks": disks,
		}[path.Base(r.URL.Path)])
	}))
	defer server.Close()
	root := cli.New(cmdutil.Env{Out: io.Discard, Err: io.Discard, Getenv: func(string) string { return "" }, Environ: func() []string { return nil }})
	root.SetArgs(append([]string{"--host", "tcp://" + server.Listener.Addr().String()}, strings.Fields(command)...))
	return root.ExecuteContext(t.Context())
}

func TestRemovalOfTheConnectedManager(t *testing.T) {
	if err := onManager(t, "nodes rm --force --yes m1", ""); err == nil || !strings.Contains(err.Error(), "another manager") {
		t.Errorf("got %v", err)
	}
}

func TestDiskFailsWithoutAnyNode(t *testing.T) {
	for _, command := range []string{"disk", "disk --json"} {
		if err := onManager(t, command, `[{"error": "no response"}]`); err == nil || !strings.Contains(err.Error(), "no node has reported") {
			t.Errorf("%s without any node: %v", command, err)
		}
		if err := onManager(t, command, `[{"error": "no response"}, {}]`); err != nil {
			t.Errorf("%s with one node: %v", command, err)
		}
	}
}
