package hosts

import (
	"bufio"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// A shell is the prefix of commands that run in one place. The empty one is this machine.
type shell []string

// try runs a script, in which $SOURCE is the root of the source, and returns what it prints.
func (s shell) try(t *testing.T, script string) (string, error) {
	t.Helper()
	source, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	c := exec.CommandContext(ctx, "env", s...)
	c.Args = append(c.Args, "bash", "-euo", "pipefail", "-c", script)
	c.Env, c.WaitDelay = append(os.Environ(), "SOURCE="+source), time.Second
	out, err := c.CombinedOutput()
	return string(out), err
}

// run requires that a script succeeds and prints all the texts.
func (s shell) run(t *testing.T, script string, texts ...string) string {
	t.Helper()
	out, err := s.try(t, script)
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	for _, text := range texts {
		if !strings.Contains(out, text) {
			t.Fatalf("%s: no %q in:\n%s", script, text, out)
		}
	}
	return out
}

// await repeats a script until it succeeds.
func (s shell) await(t *testing.T, script string) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(500 * time.Millisecond) {
		if _, err := s.try(t, script); err == nil {
			return
		}
	}
	s.run(t, script)
}

// advised returns the first indented skep command in a message.
func advised(t *testing.T, message string) string {
	t.Helper()
	command := regexp.MustCompile(`(?m)^ +skep .*$`).FindString(message)
	if command == "" {
		t.Fatalf("no command in:\n%s", message)
	}
	return command
}

// A site is a provider's router, in a network namespace of that name, with sandboxes attached to it.
type site struct {
	name, key string
	router    shell
}

// linkSkep makes the built programs available without a package.
const linkSkep = `
ln -s "$SOURCE/bin/skep" /usr/local/bin/`

func newSite(t *testing.T, network string) *site {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root to create a sandbox")
	}
	harness.SkepBinary(t)
	s := &site{name: "skep-hosts" + rand.Text()[:6], key: filepath.Join(t.TempDir(), "key")}
	s.router = shell{"nsenter", "--net=/run/netns/" + s.name}
	t.Cleanup(func() {
		_ = exec.Command("sh", "-c", `ip netns delete "$0"; rmdir /sys/fs/cgroup/"$0"-* /sys/fs/cgroup/*/"$0"-*`, s.name).Run()
	})
	shell{}.run(t, "ip netns add "+s.name+"; ssh-keygen -q -t ed25519 -N '' -f "+s.key)
	s.router.run(t, "ip link add br0 up type bridge; ip link add br1 up type bridge; sysctl net.ipv4.ip_forward=1\n"+network)
	return s
}

// server starts the nth server, and configures it with a script.
func (s *site) server(t *testing.T, n int, setup string) shell {
	t.Helper()
	host, pid := s.sandbox(t, fmt.Sprint("server", n))
	s.router.run(t, fmt.Sprintf(`for i in 0 1; do
		ip link add s%d-$i mtu 9001 master br$i up type veth peer name eth$i mtu 1500 netns %s
	done`, n, pid))
	host.run(t, fmt.Sprintf("ip link set eth0 up; ip link set eth1 up; N=%d\n%s", 10+n, setup))
	return host
}

// laptop starts a host outside of the provider's network. It also stands for the Internet: it serves /bin over HTTP.
func (s *site) laptop(t *testing.T) shell {
	t.Helper()
	host, pid := s.sandbox(t, "laptop")
	s.router.run(t, "ip link add wan up type veth peer name eth0 netns "+pid+"; ip addr add 198.51.100.1/24 dev wan")
	host.run(t, `ip link set eth0 up; ip addr add 198.51.100.10/24 dev eth0; ip route add default via 198.51.100.1
		busybox httpd -h /bin`+linkSkep)
	return host
}

// sandbox runs a host without links until the end of the test, and returns its first process as well.
func (s *site) sandbox(t *testing.T, name string) (_ shell, pid string) {
	t.Helper()
	c := exec.Command("packaging/fresh.sh", "e2e/hosts/testdata/host.sh", s.key) // it must outlive the test's context
	c.Dir, c.Env = "../..", append(os.Environ(), "FRESH_NAME="+name, "CGROUP="+s.name+"-"+name)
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
	pid = strings.TrimSpace(shell{}.run(t, fmt.Sprintf(`pgrep -P "$(pgrep -P %d)"`, c.Process.Pid))) // the child of unshare
	return shell{
		"-u", "SUDO_USER", "-u", "SKEP_HOST", "HOME=/root", "DOCKER_HOST=unix:///run/skep/skep.sock",
		"nsenter", "--target", pid, "--mount", "--pid", "--net", "--uts", "--ipc",
	}, pid
}
