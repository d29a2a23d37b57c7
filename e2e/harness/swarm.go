package harness

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
)

// Swarm is a `skep dev` swarm under test.
type Swarm struct {
	Name     string
	Nodes    []Node
	External []Node // nodes that `skep dev` does not manage, such as Docker Engines
}

// Node is one line of `skep dev ls --json`.
type Node struct {
	Name   string `json:"name"`
	Role   string `json:"role"`
	Socket string `json:"socket"`
	Addr   string `json:"addr"`
	PID    int    `json:"pid"`
	State  string `json:"state"`
	Dir    string `json:"dir"`
}

// NewSwarm starts the managers m1, m2, … and the workers w1, w2, …, and removes them after the test. Further arguments
// are passed to `skep dev up`.
func NewSwarm(t *testing.T, managers, workers int, more ...string) *Swarm {
	t.Helper()
	return NewSwarmOf(t, SkepBinary(t), managers, workers, more...)
}

// keepTempDirs makes all temporary directories of a test outlast the cleanups that are registered next, so that no
// container writes to one while it is removed. The first call of TempDir registers the removal of all.
func keepTempDirs(t *testing.T) {
	t.Helper()
	t.TempDir()
}

// NewSwarmOf is like NewSwarm, but the nodes run the given skep program.
func NewSwarmOf(t *testing.T, skep string, managers, workers int, more ...string) *Swarm {
	t.Helper()
	s := &Swarm{Name: "e" + strconv.FormatUint(rand.Uint64N(1<<30), 36)} // short: links are named after it
	keepTempDirs(t)
	t.Cleanup(func() {
		if t.Failed() {
			s.dumpLogs(t)
		}
		if os.Getenv("GOCOVERDIR") != "" {
			s.stopDaemons(t)
		}
		cmd := exec.Command(SkepBinary(t), "dev", "down", "--name", s.Name)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("dev down: %v\n%s", err, out)
		}
	})
	Run(t, skep, append([]string{"dev", "up", "--name", s.Name, "--managers", fmt.Sprint(managers), "--workers", fmt.Sprint(workers)},
		more...)...)
	s.Refresh(t)
	return s
}

// Refresh reloads Nodes, whose PIDs change when daemons restart.
func (s *Swarm) Refresh(t *testing.T) {
	t.Helper()
	out := Run(t, SkepBinary(t), "dev", "ls", "--name", s.Name, "--json")
	s.Nodes = nil
	if err := json.Unmarshal([]byte(out), &s.Nodes); err != nil {
		t.Fatalf("dev ls: %v in %s", err, out)
	}
	s.Nodes = append(s.Nodes, s.External...)
}

// stopDaemons stops the daemons gracefully, so that they write their coverage counters. `skep dev down` kills them.
func (s *Swarm) stopDaemons(t *testing.T) {
	t.Helper()
	var nodes []Node
	out, err := exec.Command(SkepBinary(t), "dev", "ls", "--name", s.Name, "--json").Output() // t.Context has ended
	if err := errors.Join(err, json.Unmarshal(out, &nodes)); err != nil {
		t.Errorf("dev ls: %v", err)
	}
	for _, n := range nodes {
		if n.PID <= 0 || syscall.Kill(n.PID, syscall.SIGTERM) != nil {
			continue
		}
		for deadline := time.Now().Add(10 * time.Second); syscall.Kill(n.PID, 0) == nil && time.Now().Before(deadline); {
			time.Sleep(20 * time.Millisecond)
		}
	}
}

// dumpLogs prints the end of each daemon's log.
func (s *Swarm) dumpLogs(t *testing.T) {
	t.Helper()
	for _, n := range s.Nodes {
		data, err := os.ReadFile(filepath.Join(n.Dir, "daemon.log"))
		if err != nil {
			continue
		}
		lines := strings.Split(string(data), "\n")
		t.Logf("--- %s\n%s", n.Name, strings.Join(lines[max(0, len(lines)-40):], "\n"))
	}
}

// Dev runs a `skep dev` command, such as kill, start, cut or heal, on a node.
func (s *Swarm) Dev(t *testing.T, command, node string, more ...string) {
	t.Helper()
	Run(t, SkepBinary(t), append([]string{"dev", command, "--name", s.Name, node}, more...)...)
}

// Node returns the node with a name.
func (s *Swarm) Node(t *testing.T, name string) Node {
	t.Helper()
	for _, n := range s.Nodes {
		if n.Name == name {
			return n
		}
	}
	t.Fatalf("no node %s in %v", name, s.Nodes)
	return Node{}
}

// ByRole returns the names of the nodes that were created with a role.
func (s *Swarm) ByRole(role string) []string {
	var names []string
	for _, n := range s.Nodes {
		if n.Role == role {
			names = append(names, n.Name)
		}
	}
	return names
}

// PluginDir returns the directory in which a node looks for legacy plugins.
func (s *Swarm) PluginDir(t *testing.T, node string) string {
	t.Helper()
	return filepath.Join(s.ExecRoot(t, node), "plugins")
}

// ExecRoot returns the --exec-root on the command line of a node's daemon.
func (s *Swarm) ExecRoot(t *testing.T, node string) string {
	t.Helper()
	data, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", s.Node(t, node).PID))
	if err != nil {
		t.Fatal(err)
	}
	args := strings.Split(string(data), "\x00")
	if i := slices.Index(args, "--exec-root"); i >= 0 && i+1 < len(args) {
		return args[i+1]
	}
	t.Fatalf("no exec root in %q", args)
	return ""
}

// DaemonLog returns the log of a node's daemon.
func (s *Swarm) DaemonLog(t *testing.T, node string) string {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(s.Node(t, node).Dir, "daemon.log"))
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

// LoadImages loads the test images on every node.
func (s *Swarm) LoadImages(t *testing.T) {
	t.Helper()
	archive := Images(t)
	var nodes errgroup.Group
	for _, n := range s.Nodes {
		nodes.Go(func() error {
			_, err := s.TryDocker(t, 3*time.Minute, n.Name, "load", "-i", archive) // an emulated machine on a busy host needs over one
			return err
		})
	}
	if err := nodes.Wait(); err != nil {
		t.Fatal(err)
	}
}
