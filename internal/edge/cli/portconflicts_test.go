package cli

import (
	"bytes"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

// TestPortsOfOthers: a swarm does not begin at ports that Docker's swarm mode has, and the error names others.
func TestPortsOfOthers(t *testing.T) {
	docker := map[string]string{"tcp 2377": "dockerd (process 7)", "udp 4789": "", "udp 4790": "another (process 8)", "tcp 7946": "dockerd (process 7)"}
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
		{"none", upOptions{dataPort: 4800, daemon: Daemon{ListenAddr: "10.0.0.1:2400"}}, nil, ""},
		{"no swarm", upOptions{noSwarm: true}, nil, ""},
		{"a node that joins", upOptions{join: "SWMTKN"}, nil, "gets no overlay networks until that has gone"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var out bytes.Buffer
			if c.o.daemon.DataRoot = t.TempDir(); c.o.daemon.ListenAddr == "" {
				c.o.daemon.ListenAddr = "0.0.0.0:2377"
			}
			a := &app{Env: Env{Out: &out}}
			err := a.checkPorts(c.o, owner)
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
			if err := a.checkPorts(c.o, owner); err != nil {
				t.Errorf("a node that has its swarm already: %v", err)
			}
		})
	}
}

// TestVXLANOfOthers: devices of other networks share the port with ours.
func TestVXLANOfOthers(t *testing.T) {
	a := &app{Env: Env{Out: io.Discard}}
	o := upOptions{daemon: Daemon{DataRoot: t.TempDir(), ListenAddr: "0.0.0.0:2377"}}
	if err := a.checkPorts(o, func(protocol string, number int) (string, bool) { return "", protocol == "udp" && number == 4789 }); err != nil {
		t.Error(err)
	}
	if err := a.checkPorts(o, func(protocol string, _ int) (string, bool) { return "other (process 9)", protocol == "udp" }); err == nil || !strings.Contains(err.Error(), "other (process 9)") {
		t.Errorf("a program that has the port: %v", err)
	}
}

// TestContextOfAPerson that has the name of ours stays.
func TestContextOfAPerson(t *testing.T) {
	dir := t.TempDir()
	var out bytes.Buffer
	a := &app{Env: Env{Out: &out, Getenv: func(k string) string { return map[string]string{"DOCKER_CONFIG": dir}[k] }}}
	host := func() string {
		t.Helper()
		e, err := a.readContext(contextName)
		if err != nil {
			t.Fatal(err)
		}
		return e.host
	}
	for _, next := range []string{"unix:///a", "unix:///b"} {
		if err := a.writeContext(next); err != nil || host() != next {
			t.Fatalf("the context leads to %s, %v", host(), err)
		}
	}
	file := filepath.Join(dir, "contexts", "meta", contextID(contextName), "meta.json")
	data, err := json.Marshal(dockerMeta{Name: contextName, Endpoints: map[string]dockerEndpoint{"docker": {Host: "ssh://me@elsewhere"}}})
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, data, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := a.writeContext("unix:///c"); err != nil || host() != "ssh://me@elsewhere" || !strings.Contains(out.String(), "docker -H unix:///c") {
		t.Errorf("it leads to %s, %v; said was %q", host(), err, out.String())
	}
}
