package harness

import (
	"bufio"
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// A Site is a provider's router, in a network namespace of that name, with sandboxes attached to it.
type Site struct {
	Name   string
	Router Shell
	key    string
}

// LinkSkep makes the built programs available without a package.
const LinkSkep = `
ln -s "$SOURCE/bin/skep" /usr/local/bin/`

// PublicNetwork is the router of servers with public addresses.
const PublicNetwork = `ip addr add 203.0.113.1/24 dev br0`

// Droplet is a server on that network. It has an anchor address beside its public one, and a private network.
// Source: digitalocean.com/docs/networking/floating-ips/how-to/find-anchor-ips.
const Droplet = `
ip addr add 203.0.113.$N/24 dev eth0
ip addr add 10.19.0.$N/16 dev eth0
ip addr add 10.114.0.$N/20 dev eth1
ip route add default via 203.0.113.1`

// NewSite creates a router with the bridges br0 and br1, and configures it with a script.
func NewSite(t *testing.T, network string) *Site {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root to create a sandbox")
	}
	SkepBinary(t)
	s := &Site{Name: "skep-hosts" + rand.Text()[:6], key: filepath.Join(t.TempDir(), "key")}
	s.Router = Shell{"nsenter", "--net=/run/netns/" + s.Name}
	t.Cleanup(func() {
		_ = exec.Command("sh", "-c", `ip netns delete "$0"; rmdir /sys/fs/cgroup/"$0"-* /sys/fs/cgroup/*/"$0"-*`, s.Name).Run()
	})
	Shell{}.Run(t, "ip netns add "+s.Name+"; ssh-keygen -q -t ed25519 -N '' -f "+s.key)
	s.Router.Run(t, "ip link add br0 up type bridge; ip link add br1 up type bridge; sysctl net.ipv4.ip_forward=1\n"+network)
	return s
}

// Server starts the nth server, and configures it with a script, in which $N is 10 + n.
func (s *Site) Server(t *testing.T, n int, setup string) Shell {
	t.Helper()
	host, _ := s.NamedServer(t, fmt.Sprint("server", n), n, setup)
	return host
}

// NamedServer is like Server with another host name. It also returns the directory in which this machine sees the
// server's files.
func (s *Site) NamedServer(t *testing.T, name string, n int, setup string) (_ Shell, root string) {
	t.Helper()
	host, pid := s.sandbox(t, name)
	s.Router.Run(t, fmt.Sprintf(`for i in 0 1; do
		ip link add s%d-$i mtu 9001 master br$i up type veth peer name eth$i mtu 1500 netns %s
	done`, n, pid))
	host.Run(t, fmt.Sprintf("ip link set eth0 up; ip link set eth1 up; N=%d\n%s", 10+n, setup))
	return host, "/proc/" + pid + "/root"
}

// Laptop starts a host outside of the provider's network. It also stands for the Internet: it serves /bin over HTTP.
func (s *Site) Laptop(t *testing.T) Shell {
	t.Helper()
	host, pid := s.sandbox(t, "laptop")
	s.Router.Run(t, "ip link add wan up type veth peer name eth0 netns "+pid+"; ip addr add 198.51.100.1/24 dev wan")
	host.Run(t, `ip link set eth0 up; ip addr add 198.51.100.10/24 dev eth0; ip route add default via 198.51.100.1
		busybox httpd -h /bin`+LinkSkep)
	return host
}

// sandbox runs a host without links until the end of the test, and returns its first process as well.
func (s *Site) sandbox(t *testing.T, name string) (_ Shell, pid string) {
	t.Helper()
	c := exec.Command("packaging/fresh.sh", "e2e/harness/testdata/host.sh", s.key) // it must outlive the test's context
	c.Dir, c.Env = "../..", append(os.Environ(), "FRESH_NAME="+name, "CGROUP="+s.Name+"-"+name)
	in, _ := c.StdinPipe()
	out, _ := c.StdoutPipe()
	c.Stderr = c.Stdout
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	printed := bufio.NewReader(out)
	t.Cleanup(func() {
		in.Close()
		rest, _ := io.ReadAll(printed)
		if err := c.Wait(); err != nil {
			t.Errorf("%s: %v\n%s", name, err, rest)
		}
	})
	if line, _ := printed.ReadString('\n'); line != "ready\n" {
		t.Fatalf("%s: %s", name, line)
	}
	pid = strings.TrimSpace(Shell{}.Run(t, fmt.Sprintf(`pgrep -P "$(pgrep -P %d)"`, c.Process.Pid))) // the child of unshare
	return Shell{
		"-u", "SUDO_USER", "-u", "SKEP_HOST", "HOME=/root", "DOCKER_HOST=unix:///run/skep/skep.sock",
		"nsenter", "--target", pid, "--mount", "--pid", "--net", "--uts", "--ipc",
	}, pid
}
