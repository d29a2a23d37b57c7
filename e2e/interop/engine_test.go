package interop

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/internal/platform/process"
)

// dockerEngine is a Docker Engine as an additional node of a dev swarm. It runs in a network namespace on the
// swarm's bridge, and in its own mount, UTS and PID namespaces, so that it leaves nothing behind.
type dockerEngine struct {
	s    *harness.Swarm
	node harness.Node
	cmd  *exec.Cmd
}

func (e *dockerEngine) netns() string  { return "skep-" + e.s.Name + "-" + e.node.Name }
func (e *dockerEngine) cgroup() string { return "/skep-dev/" + e.s.Name + "/" + e.node.Name }

// addDocker starts a Docker Engine with the test images as a node of s. It does not join the swarm.
func addDocker(t *testing.T, s *harness.Swarm, name string) *dockerEngine {
	t.Helper()
	programs := engineFiles(t)
	dir := filepath.Join(filepath.Dir(s.Nodes[0].Dir), name)
	first := netip.MustParseAddr(s.Nodes[0].Addr).As4()
	first[3] = byte(200 + len(s.External))
	e := &dockerEngine{s: s, node: harness.Node{
		Name: name, Role: "docker", Socket: filepath.Join(dir, "s.sock"), Addr: netip.AddrFrom4(first).String(), Dir: dir,
	}}
	t.Cleanup(func() { e.remove(t) })
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	bridge, port := "skep-"+s.Name, "to-"+name
	for _, args := range [][]string{
		{"netns", "add", e.netns()},
		{"link", "add", "name", port, "netns", bridge, "type", "veth", "peer", "name", "eth0", "netns", e.netns()},
		{"-n", bridge, "link", "set", port, "master", "br0", "up"},
		{"-n", e.netns(), "link", "set", "lo", "up"},
		{"-n", e.netns(), "addr", "add", e.node.Addr + "/24", "dev", "eth0"},
		{"-n", e.netns(), "link", "set", "eth0", "up"},
	} {
		harness.Run(t, "ip", args...)
	}
	s.External = append(s.External, e.node)
	s.Nodes = append(s.Nodes, e.node)
	e.start(t, programs)
	return e
}

// engineVersion is the version of Docker Engine to test with: Debian's, or 29.
var engineVersion = cmp.Or(os.Getenv("SKEP_ENGINE"), "20.10")

// engineFiles returns the directories of Docker Engine's programs, that of dockerd first. They are fetched or built once.
func engineFiles(t *testing.T) []string {
	t.Helper()
	harness.SkepBinary(t) // skips if prerequisites are missing
	root, err := filepath.Abs("../../bin/docker-engine")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := exec.LookPath("iptables"); err != nil {
		if _, err := os.Stat("/usr/sbin/iptables"); err != nil {
			t.Skip("Docker Engine needs iptables: run make interop")
		}
	}
	if engineVersion == "29" { // make interop-29 has built it
		return []string{root + "-29"}
	}
	harness.Run(t, "../../tools/docker-engine.sh", root)
	return []string{filepath.Join(root, "usr/sbin"), filepath.Join(root, "usr/bin")}
}

// start runs the daemon and waits until it answers.
func (e *dockerEngine) start(t *testing.T, programs []string) {
	t.Helper()
	log, err := os.OpenFile(filepath.Join(e.node.Dir, "daemon.log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	in := func(name string) string { return filepath.Join(e.node.Dir, name) }
	daemon := []string{
		filepath.Join(programs[0], "dockerd"), "--data-root", in("data"), "--exec-root", in("run"), "--pidfile", in("pid"),
		"-H", "unix://" + e.node.Socket, "--cgroup-parent", e.cgroup(), "--exec-opt", "native.cgroupdriver=cgroupfs",
	}
	for _, stale := range []string{"pid", "run/containerd/containerd.pid"} {
		_ = os.Remove(in(stale)) // the PID may have been reused
	}
	e.cmd = exec.Command("nsenter", append([]string{
		"--net=/run/netns/" + e.netns(), "unshare", "--mount", "--uts", "--pid", "--fork", "--kill-child", "--mount-proc",
		"sh", "-c", `hostname "$0" && exec "$@"`, e.node.Name,
	}, daemon...)...)
	e.cmd.Env = append(os.Environ(), "PATH="+strings.Join(programs, ":")+":"+os.Getenv("PATH")+":/usr/sbin:/sbin")
	e.cmd.Stdout, e.cmd.Stderr = log, log
	if err := e.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, time.Minute, "Docker Engine answers", func() error {
		if err := process.Ping(t.Context(), e.node.Socket); err != nil {
			return fmt.Errorf("%w\n%s", err, process.Tail(log.Name(), 2000))
		}
		return nil
	})
}

// kill simulates a power loss: it kills the daemon and all its containers at once.
func (e *dockerEngine) kill(ctx context.Context) error {
	if e.cmd != nil && e.cmd.Process != nil {
		_ = e.cmd.Process.Signal(syscall.SIGKILL) // unshare kills the whole PID namespace
		_ = e.cmd.Wait()
		e.cmd = nil
	}
	var st unix.Stat_t
	if err := unix.Stat("/run/netns/"+e.netns(), &st); errors.Is(err, unix.ENOENT) {
		return nil
	} else if err != nil {
		return err
	}
	return process.KillAll(ctx, func(p process.Entry) bool { return p.NetNS == st.Ino })
}

// remove stops the engine and removes its namespace, cgroups and files.
func (e *dockerEngine) remove(t *testing.T) {
	t.Helper()
	ctx := context.WithoutCancel(t.Context())
	if t.Failed() {
		t.Logf("--- %s\n%s", e.node.Name, process.Tail(filepath.Join(e.node.Dir, "daemon.log"), 6000))
	}
	if err := e.kill(ctx); err != nil {
		t.Errorf("end %s: %v", e.node.Name, err)
	}
	if out, err := exec.CommandContext(ctx, "ip", "netns", "del", e.netns()).CombinedOutput(); err != nil {
		t.Errorf("remove namespace of %s: %v: %s", e.node.Name, err, out)
	}
	if err := process.RemoveCgroups(e.cgroup()); err != nil {
		t.Errorf("remove cgroups of %s: %v", e.node.Name, err)
	}
	if err := os.RemoveAll(e.node.Dir); err != nil {
		t.Errorf("remove files of %s: %v", e.node.Name, err)
	}
}

// joinSwarm makes node a member of the swarm that manager manages and waits until it is ready.
func joinSwarm(t *testing.T, s *harness.Swarm, node, manager, role string) {
	t.Helper()
	token := s.Docker(t, manager, "swarm", "join-token", "-q", role)
	s.Docker(t, node, "swarm", "join", "--token", token, s.Node(t, manager).Addr+":2377")
	wantNode(t, s, manager, node, "Ready", "Active")
}

// wantNode waits until a node has a status and an availability.
func wantNode(t *testing.T, s *harness.Swarm, manager, node, status, availability string) {
	t.Helper()
	want := fmt.Sprintf("%s %s %s", node, status, availability)
	harness.Eventually(t, time.Minute, "node ls has "+want, func() error {
		out, err := s.TryDocker(t, 20*time.Second, manager, "node", "ls", "--format", "{{.Hostname}} {{.Status}} {{.Availability}}")
		if err != nil {
			return err
		}
		if !slices.Contains(strings.Split(strings.TrimSpace(out), "\n"), want) {
			return harness.Unexpected(out, nil)
		}
		return nil
	})
}

// mustBeRefused stops the test unless a docker command fails with the given text.
func mustBeRefused(t *testing.T, s *harness.Swarm, node, text string, args ...string) {
	t.Helper()
	out, err := s.TryDocker(t, time.Minute, node, args...)
	if err == nil || !strings.Contains(out, text) {
		t.Fatalf("docker %s on %s: %v, %s; want a refusal with %q", strings.Join(args, " "), node, err, out, text)
	}
}

// fetchOn fetches a URL from a node's network namespace.
func fetchOn(t *testing.T, s *harness.Swarm, node, url string) (string, error) {
	t.Helper()
	return harness.Try(t, 10*time.Second, "nsenter", "--net=/run/netns/skep-"+s.Name+"-"+node, "curl", "-sS", "--max-time", "5", url)
}
