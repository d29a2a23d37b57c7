package nodecmd

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/skep-dev/skep/internal/edge/cli/cmdutil"
	"github.com/skep-dev/skep/internal/edge/cli/daemonconfig"
	_ "github.com/skep-dev/skep/internal/sim/golden" // defines -update for `go test ./internal/edge/cli/... -update`
)

// TestPortConflicts checks that no swarm is created on ports that Docker's swarm mode uses, and that the error suggests
// others.
func TestPortConflicts(t *testing.T) {
	docker := map[string]string{
		"tcp 2377": "dockerd (process 7)", "udp 4789": "", "udp 4790": "another (process 8)", "tcp 7946": "dockerd (process 7)",
	}
	owner := func(protocol string, number int) (string, bool) {
		by, taken := docker[protocol+" "+strconv.Itoa(number)]
		return by, taken
	}
	for _, c := range []struct {
		name  string
		o     upOptions
		error []string // in it; none for no error
		out   string
	}{
		{"both", upOptions{}, []string{
			"TCP port 2377, where managers listen, belongs to dockerd (process 7)", "UDP port 4789", "Docker's swarm mode",
			"skep up --listen-addr 0.0.0.0:2378 --data-path-port 4791",
		}, ""},
		{"one", upOptions{dataPort: 4800}, []string{"skep up --listen-addr 0.0.0.0:2378"}, ""},
		{"none", upOptions{dataPort: 4800, daemon: daemonconfig.Daemon{ListenAddr: "10.0.0.1:2400"}}, nil, ""},
		{"no swarm", upOptions{noSwarm: true}, nil, ""},
		{"a node that joins", upOptions{join: "SWMTKN"}, nil, "gets no overlay networks until that has gone"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var out bytes.Buffer
			c.o.daemon.DataRoot = t.TempDir()
			if c.o.daemon.ListenAddr == "" {
				c.o.daemon.ListenAddr = "0.0.0.0:2377"
			}
			a := &cmdutil.App{Env: cmdutil.Env{Out: &out}}
			err := checkPorts(a, c.o, owner)
			if (err != nil) != (c.error != nil) || !strings.Contains(out.String(), c.out) {
				t.Errorf("got %v, %q", err, out.String())
			}
			for _, text := range c.error {
				if err != nil && !strings.Contains(err.Error(), text) {
					t.Errorf("%q lacks %q", err, text)
				}
			}
			if err := os.MkdirAll(filepath.Join(c.o.daemon.DataRoot, "swarm", "certificates"), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := checkPorts(a, c.o, owner); err != nil {
				t.Errorf("a node that has its swarm already: %v", err)
			}
		})
	}
}

// TestVXLANConflicts checks that unrelated VXLAN devices may share the port.
func TestVXLANConflicts(t *testing.T) {
	a := &cmdutil.App{Env: cmdutil.Env{Out: io.Discard}}
	o := upOptions{daemon: daemonconfig.Daemon{DataRoot: t.TempDir(), ListenAddr: "0.0.0.0:2377"}}
	if err := checkPorts(a, o, func(protocol string, number int) (string, bool) {
		return "", protocol == "udp" && number == 4789
	}); err != nil {
		t.Error(err)
	}
	if err := checkPorts(a, o, func(protocol string, _ int) (string, bool) { return "other (process 9)", protocol == "udp" }); err == nil ||
		!strings.Contains(err.Error(), "other (process 9)") {
		t.Errorf("a program that has the port: %v", err)
	}
}
