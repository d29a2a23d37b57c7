package harness

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/internal/platform/process"
)

// DockerEngine is a Docker Engine as an additional node of a dev swarm. It runs in a network namespace on the
// swarm's bridge, and in its own mount, UTS and PID namespaces, so that it leaves nothing behind.
type DockerEngine struct {
	s    *Swarm
	Node Node
	Cmd  *exec.Cmd // nil while the daemon is stopped
}

// NetNS returns the name of the network namespace.
func (e *DockerEngine) NetNS() string { return "skep-" + e.s.Name + "-" + e.Node.Name }

// Cgroup returns the parent cgroup of the containers.
func (e *DockerEngine) Cgroup() string { return "/skep-dev/" + e.s.Name + "/" + e.Node.Name }

// AddDocker starts a Docker Engine as a node of s. It does not join the swarm.
func (s *Swarm) AddDocker(t *testing.T, name string) *DockerEngine {
	t.Helper()
	programs := EngineFiles(t)
	dir := filepath.Join(filepath.Dir(s.Nodes[0].Dir), name)
	first := netip.MustParseAddr(s.Nodes[0].Addr).As4()
	first[3] = byte(200 + len(s.External))
	e := &DockerEngine{s: s, Node: Node{
		Name: name, Role: "docker", Socket: filepath.Join(dir, "s.sock"), Addr: netip.AddrFrom4(first).String(), Dir: dir,
	}}
	t.Cleanup(func() { e.remove(t) })
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	bridge, port := "skep-"+s.Name, "to-"+name
	for _, args := range [][]string{
		{"netns", "add", e.NetNS()},
		{"link", "add", "name", port, "netns", bridge, "type", "veth", "peer", "name", "eth0", "netns", e.NetNS()},
		{"-n", bridge, "link", "set", port, "master", "br0", "up"},
		{"-n", e.NetNS(), "link", "set", "lo", "up"},
		{"-n", e.NetNS(), "addr", "add", e.Node.Addr + "/24", "dev", "eth0"},
		{"-n", e.NetNS(), "link", "set", "eth0", "up"},
	} {
		Run(t, "ip", args...)
	}
	s.External = append(s.External, e.Node)
	s.Nodes = append(s.Nodes, e.Node)
	e.Start(t, programs)
	return e
}

// EngineVersion returns the version of Docker Engine to test with: Debian's, or 29.
func EngineVersion() string { return cmp.Or(os.Getenv("SKEP_ENGINE"), "20.10") }

// EngineFiles returns the directories of Docker Engine's programs, that of dockerd first. They are fetched or built once.
func EngineFiles(t *testing.T) []string {
	t.Helper()
	SkepBinary(t) // skips if prerequisites are missing
	root, err := filepath.Abs("../../bin/docker-engine")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := exec.LookPath("iptables"); err != nil {
		if _, err := os.Stat("/usr/sbin/iptables"); err != nil {
			t.Skip("Docker Engine needs iptables: run make interop")
		}
	}
	if EngineVersion() == "29" { // make interop-29 has built it
		return []string{root + "-29"}
	}
	Run(t, "../../tools/docker-engine.sh", root)
	return []string{filepath.Join(root, "usr/sbin"), filepath.Join(root, "usr/bin")}
}

// Start runs the daemon and waits until it answers.
func (e *DockerEngine) Start(t *testing.T, programs []string) {
	t.Helper()
	log, err := os.OpenFile(filepath.Join(e.Node.Dir, "daemon.log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	in := func(name string) string { return filepath.Join(e.Node.Dir, name) }
	daemon := []string{
		filepath.Join(programs[0], "dockerd"), "--data-root", in("data"), "--exec-root", in("run"), "--pidfile", in("pid"),
		"-H", "unix://" + e.Node.Socket, "--cgroup-parent", e.Cgroup(), "--exec-opt", "native.cgroupdriver=cgroupfs",
	}
	for _, stale := range []string{"pid", "run/containerd/containerd.pid"} {
		_ = os.Remove(in(stale)) // the PID may have been reused
	}
	e.Cmd = exec.Command("nsenter", append([]string{
		"--net=/run/netns/" + e.NetNS(), "unshare", "--mount", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc",
		"sh", "-c", `hostname "$0" && exec "$@"`, e.Node.Name,
	}, daemon...)...)
	e.Cmd.Env = append(os.Environ(), "PATH="+strings.Join(programs, ":")+":"+os.Getenv("PATH")+":/usr/sbin:/sbin")
	e.Cmd.Stdout, e.Cmd.Stderr = log, log
	if err := e.Cmd.Start(); err != nil {
		t.Fatal(err)
	}
	Eventually(t, time.Minute, "Docker Engine answers", func() error {
		if err := process.Ping(t.Context(), e.Node.Socket); err != nil {
			return fmt.Errorf("%w\n%s", err, process.Tail(log.Name(), 2000))
		}
		return nil
	})
}

// Kill simulates a power loss: it kills the daemon and all its containers at once.
func (e *DockerEngine) Kill(ctx context.Context) error {
	if e.Cmd != nil && e.Cmd.Process != nil {
		_ = e.Cmd.Process.Signal(syscall.SIGKILL) // unshare kills the whole PID namespace
		_ = e.Cmd.Wait()
		e.Cmd = nil
	}
	var st unix.Stat_t
	if err := unix.Stat("/run/netns/"+e.NetNS(), &st); errors.Is(err, unix.ENOENT) {
		return nil
	} else if err != nil {
		return err
	}
	return process.KillAll(ctx, func(p process.Entry) bool { return p.NetNS == st.Ino })
}

// remove stops the engine and removes its namespace, cgroups and files.
func (e *DockerEngine) remove(t *testing.T) {
	t.Helper()
	ctx := context.WithoutCancel(t.Context())
	if t.Failed() {
		t.Logf("--- %s\n%s", e.Node.Name, process.Tail(filepath.Join(e.Node.Dir, "daemon.log"), 6000))
	}
	if err := e.Kill(ctx); err != nil {
		t.Errorf("end %s: %v", e.Node.Name, err)
	}
	if out, err := exec.CommandContext(ctx, "ip", "netns", "del", e.NetNS()).CombinedOutput(); err != nil {
		t.Errorf("remove namespace of %s: %v: %s", e.Node.Name, err, out)
	}
	if err := process.RemoveCgroups(e.Cgroup()); err != nil {
		t.Errorf("remove cgroups of %s: %v", e.Node.Name, err)
	}
	if err := os.RemoveAll(e.Node.Dir); err != nil {
		t.Errorf("remove files of %s: %v", e.Node.Name, err)
	}
}
