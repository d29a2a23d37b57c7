package network

import (
	"bytes"
	"encoding/binary"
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

const (
	// wan is the namespace that stands for the Internet. It forwards nothing beyond its bridge, and has the address visitor.
	wan     = "wan"
	visitor = "203.0.113.250"
	// firstServer is the address of m1.
	firstServer = "203.0.113.1"
	// payload is in every request.
	payload = "CANARY-between-sites"
)

// sites is a swarm on public hosts and on hosts behind routers. Each is a network namespace without a route out.
type sites struct {
	harness.Swarm

	t     *testing.T
	dir   string
	tasks map[string]siteTask // of the service api, by node
}

type siteTask struct {
	pid  int
	addr string
}

func newSites(t *testing.T) *sites {
	t.Helper()
	harness.SkepBinary(t)
	if _, err := os.Stat("/run/systemd/system"); err == nil {
		t.Skip("skep up would install a systemd unit on this host")
	}
	dir, err := os.MkdirTemp("/tmp", "sk") //nolint:usetesting // t.TempDir is too long for sockets
	if err != nil {
		t.Fatal(err)
	}
	s := &sites{t: t, dir: dir, tasks: map[string]siteTask{}}
	s.cleanUpWith("rm", "-r", dir)
	s.addNamespace(wan)
	s.sh(wan, "ip link add br0 up type bridge; ip addr add %s/24 dev br0", visitor)
	s.addHost("m1", wan, firstServer)
	return s
}

func (s *sites) cleanUpWith(name string, args ...string) {
	s.t.Cleanup(func() {
		if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
			s.t.Errorf("%s %q: %v\n%s", name, args, err, out)
		}
	})
}

func (s *sites) namespace(host string) string { return filepath.Base(s.dir) + host }

func (s *sites) path(host string) string { return "/run/netns/" + s.namespace(host) }

func (s *sites) sh(host, format string, args ...any) string {
	s.t.Helper()
	return strings.TrimSpace(harness.Run(s.t, "nsenter", "--net="+s.path(host), "sh", "-ec", fmt.Sprintf(format, args...)))
}

func (s *sites) addNamespace(name string) {
	s.t.Helper()
	harness.Run(s.t, "ip", "netns", "add", s.namespace(name))
	s.cleanUpWith("ip", "netns", "del", s.namespace(name))
	s.sh(name, "ip link set lo up")
}

// addHost connects a host to wan or to a router. Without segmentation offload, its packets have their real size.
func (s *sites) addHost(name, uplink, addr string) {
	s.t.Helper()
	s.addNamespace(name)
	s.sh(uplink, "ip link add name %s up master br0 type veth peer name eth0 netns %s", name, s.namespace(name))
	s.sh(name, "a=%s; ip link set eth0 up gso_max_segs 1; ip addr add $a/24 dev eth0; ip route add default via ${a%%.*}.250", addr)
}

// addRouter adds a router for 192.168.1.0/24 that translates addresses by an nftables statement. It drops unsolicited
// packets and, without ICMP, datagrams above 1,420 bytes. It forgets idle UDP flows after 30 s.
func (s *sites) addRouter(name, addr, translate string) {
	s.t.Helper()
	s.addHost(name, wan, addr)
	s.sh(name, `ip link add br0 up type bridge; ip addr add 192.168.1.250/24 dev br0
		nft 'table ip router {
			chain in { type filter hook input priority 0; policy drop; }
			chain through { type filter hook forward priority 0; ip protocol udp ip length > 1420 drop; }
			chain out { type nat hook postrouting priority 100; oifname eth0 %s; }
			chain mapped { type nat hook prerouting priority -100; }
		}'
		sysctl -w net.ipv4.ip_forward=1 net.netfilter.nf_conntrack_udp_timeout_stream=30`, translate)
}

// command returns the arguments of nsenter that run skep on a host.
func (s *sites) command(host string, args ...string) []string {
	return slices.Concat([]string{
		"--net=" + s.path(host), "unshare", "--uts", "sh", "-c", `echo $0 >/proc/sys/kernel/hostname && exec "$@"`, host,
		"env", "DOCKER_CONFIG=" + filepath.Join(s.dir, host), harness.SkepBinary(s.t),
	}, args, []string{"--data-root", filepath.Join(s.dir, host, "data"), "--exec-root", filepath.Join(s.dir, host, "x")})
}

// tryUp runs `skep up` on a host.
func (s *sites) tryUp(host string, args ...string) (string, error) {
	s.t.Helper()
	node := harness.Node{Name: host, Socket: filepath.Join(s.dir, host, "s")}
	if !slices.Contains(s.Nodes, node) {
		s.Nodes = append(s.Nodes, node)
		s.cleanUpWith("nsenter", s.command(host, "down")...)
		s.t.Cleanup(func() {
			if s.t.Failed() {
				s.t.Logf("--- %s\n%s", host, process.Tail(filepath.Join(s.dir, host, "data", "skep.log"), 3000))
			}
		})
	}
	args = append([]string{"up", "--config=", "-H", "unix://" + node.Socket, "--cgroup-parent", "/" + s.namespace(host)}, args...)
	return harness.Try(s.t, 3*time.Minute, "nsenter", s.command(host, args...)...)
}

func (s *sites) up(host string, args ...string) {
	s.t.Helper()
	if out, err := s.tryUp(host, args...); err != nil {
		s.t.Fatalf("skep up on %s: %v\n%s", host, err, out)
	}
}

func (s *sites) join(host, role string, args ...string) {
	s.t.Helper()
	s.up(host, append([]string{"--join", s.Docker(s.t, "m1", "swarm", "join-token", "-q", role)}, args...)...)
}

// kill kills a node's daemon, and leaves its containers and WireGuard devices.
func (s *sites) kill(host string) {
	s.t.Helper()
	p, err := process.ReadPIDFile(filepath.Join(s.dir, host, "x", "skep.pid"))
	if err == nil {
		err = syscall.Kill(p.PID, syscall.SIGKILL)
	}
	if err != nil {
		s.t.Fatal(err)
	}
	harness.Eventually(s.t, 10*time.Second, "the daemon exits", func() error {
		if p.Alive() {
			return errors.New("it is running")
		}
		return nil
	})
}

// deploy runs the service api on every node in the network back, and publishes port 8080 of a task on one node.
func (s *sites) deploy(published string) {
	s.t.Helper()
	s.LoadImages(s.t)
	s.Docker(s.t, "m1", "network", "create", "-d", "overlay", "back")
	s.CreateService(s.t, "m1", "api", []string{"-d", "--mode", "global", "--network", "back"}, "serve", ":80")
	s.CreateService(s.t, "m1", "web", []string{"-d", "--constraint", "node.hostname==" + published, "-p", "8080:80"}, "serve", ":80")
	s.findTasks()
}

func (s *sites) findTasks() {
	s.t.Helper()
	s.WantRunning(s.t, "m1", "api", len(s.Nodes), time.Minute)
	for _, n := range s.Nodes {
		var task siteTask
		id := s.Docker(s.t, n.Name, "ps", "-q", "--filter", `name=api\.`)
		out := s.Docker(s.t, n.Name, "inspect", "--format", "{{.State.Pid}} {{.NetworkSettings.Networks.back.IPAddress}}", id)
		if _, err := fmt.Sscan(out, &task.pid, &task.addr); err != nil {
			s.t.Fatal(harness.Unexpected(out, err))
		}
		s.tasks[n.Name] = task
	}
}

// wantAnswer waits until a request from a network namespace is answered. The request fills several packets.
func (s *sites) wantAnswer(what, netns, addr string) {
	s.t.Helper()
	began := time.Now()
	harness.Eventually(s.t, 30*time.Second, what, func() error {
		_, err := harness.Try(s.t, time.Minute, "nsenter", "--net="+netns, "curl", "-fsS", "--noproxy", "*", "-m", "2",
			"http://"+addr+"/"+strings.Repeat(payload, 200))
		return err
	})
	s.t.Logf("%s after %.1f s", what, time.Since(began).Seconds())
}

// wantPaths waits until a node's task reaches those of others. It fails if a task was replaced since findTasks.
func (s *sites) wantPaths(from string, others ...string) {
	s.t.Helper()
	for _, to := range others {
		s.wantAnswer(from+" reaches "+to, harness.NetNS(s.tasks[from].pid), s.tasks[to].addr)
	}
}

func (s *sites) wantPublished(addr string) {
	s.t.Helper()
	s.wantAnswer("the published port answers at "+addr, s.path(wan), addr+":8080")
}

// wantOnlyEncrypted captures in a namespace until the test ends. Nodes may exchange only WireGuard messages and the
// TLS of cluster management, which rules out unencrypted probes too.
func (s *sites) wantOnlyEncrypted(where string) {
	s.t.Helper()
	c := captureIn(s.t, s.path(where), func(frame []byte) []string {
		kind := kindOfFrame(frame)
		if kind == "clear" {
			s.t.Logf("unencrypted at %s: %.64x", where, frame)
		}
		return []string{kind}
	})
	s.t.Cleanup(func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		s.t.Logf("packets at %s: %v", where, c.seen)
		if c.seen["clear"] > 0 || c.seen["wireguard"] == 0 || where == wan && c.seen["visitor's payload"] == 0 {
			s.t.Errorf("the capture at %s has unencrypted packets, or lacks the expected ones", where)
		}
	})
}

func kindOfFrame(frame []byte) string {
	const ethernet, ip, udp, management, joinTestSize = 14, 20, 8, 2377, 17
	hasPayload := bytes.Contains(frame, []byte(payload))
	if len(frame) < ethernet+ip+udp || binary.BigEndian.Uint16(frame[12:]) != unix.ETH_P_IP {
		return "other"
	}
	p, client := frame[ethernet:], netip.MustParseAddr(visitor).As4()
	ofVisitor := [4]byte(p[12:]) == client || [4]byte(p[16:]) == client
	ports := []uint16{binary.BigEndian.Uint16(p[ip:]), binary.BigEndian.Uint16(p[ip+2:])}
	isMessage := func(kind byte) bool { return bytes.HasPrefix(p[ip+udp:], []byte{kind, 0, 0, 0}) }
	switch protocol := p[9]; {
	case ofVisitor && hasPayload:
		return "visitor's payload"
	case hasPayload:
		return "clear"
	case ofVisitor, protocol == unix.IPPROTO_ICMP, protocol == unix.IPPROTO_IGMP:
		return "other"
	case protocol == unix.IPPROTO_TCP && slices.Contains(ports, management):
		return "management"
	case protocol == unix.IPPROTO_UDP && slices.ContainsFunc([]byte{1, 2, 3, 4}, isMessage):
		return "wireguard"
	case protocol == unix.IPPROTO_UDP && len(p) == ip+udp+joinTestSize:
		return "test before a join"
	}
	return "clear"
}
