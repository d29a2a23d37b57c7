package swarmcmd_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"sync/atomic"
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
		respondAsManager(w, r, disks)
	}))
	defer server.Close()
	return runOn(t.Context(), server, command)
}

// respondAsManager serves the manager m1 of a swarm whose worker w1 is down.
func respondAsManager(w http.ResponseWriter, r *http.Request, disks string) {
	w.Header().Set("Content-Type", "application/json")
	fmt.Fprint(w, map[string]string{
		"info":  `{"Swarm": {"NodeID": "id1", "LocalNodeState": "active", "ControlAvailable": true}}`,
		"m1":    `{"ID": "id1", "Spec": {"Role": "manager"}}`,
		"w1":    `{"ID": "id2", "Spec": {"Role": "worker"}, "Status": {"State": "down"}}`,
		"disks": disks,
	}[path.Base(r.URL.Path)])
}

func runOn(ctx context.Context, server *httptest.Server, command string) error {
	root := cli.New(cmdutil.Env{Out: io.Discard, Err: io.Discard, Getenv: func(string) string { return "" }, Environ: func() []string { return nil }})
	root.SetArgs(append([]string{"--host", "tcp://" + server.Listener.Addr().String()}, strings.Fields(command)...))
	return root.ExecuteContext(ctx)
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

func TestInterruptedRemoval(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodDelete {
			interrupt()
			<-r.Context().Done()
			return
		}
		respondAsManager(w, r, "")
	}))
	defer server.Close()
	err := runOn(ctx, server, "nodes rm --yes w1")
	if text := cmdutil.InterruptText(err); !strings.Contains(text, "if `skep nodes` still lists it, repeat the command") {
		t.Errorf("got %q for the error %v", text, err)
	}
}

func TestRemovalOfANodeThatHasJustStopped(t *testing.T) {
	states := []string{"ready", "ready", "unknown", "down"}
	var inspections, removals atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Method == http.MethodDelete:
			removals.Add(1)
		case path.Base(r.URL.Path) == "w2":
			state := states[min(int(inspections.Add(1)), len(states))-1]
			fmt.Fprintf(w, `{"ID": "w2", "Spec": {"Role": "worker"}, "Status": {"State": %q}}`, state)
		default:
			respondAsManager(w, r, "")
		}
	}))
	defer server.Close()
	if err := runOn(t.Context(), server, "nodes rm --yes w2"); err != nil || removals.Load() != 1 || inspections.Load() < 4 {
		t.Errorf("%d removals after %d inspections: %v", removals.Load(), inspections.Load(), err)
	}
}
