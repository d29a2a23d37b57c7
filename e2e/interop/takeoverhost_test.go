package interop

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/internal/platform/process"
)

// takeoverHost is a host that runs Docker Engine or Skep, in one network namespace. Skep therefore gets Docker's address,
// and the links and firewall rules that Docker leaves behind.
type takeoverHost struct {
	*dockerEngine
	execRoot string // Skep's
}

func addTakeoverHost(t *testing.T, s *harness.Swarm, name string) *takeoverHost {
	t.Helper()
	h := &takeoverHost{dockerEngine: addDocker(t, s, name), execRoot: "/run/skep-" + s.Name + "-" + name}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("--- Skep on %s\n%s", name, process.Tail(filepath.Join(h.dataRoot(), "skep.log"), 6000))
		}
		if _, err := os.Stat(filepath.Join(h.dataRoot(), "up.json")); err == nil {
			if out, err := h.shell(context.WithoutCancel(t.Context()), t, "skep down").CombinedOutput(); err != nil {
				t.Errorf("skep down on %s: %v\n%s", name, err, out)
			}
		}
		if err := os.RemoveAll(h.execRoot); err != nil {
			t.Error(err)
		}
	})
	return h
}

func (h *takeoverHost) dataRoot() string   { return filepath.Join(h.node.Dir, "skep") }
func (h *takeoverHost) skepSocket() string { return filepath.Join(h.node.Dir, "skep.sock") }

// shell returns a command that runs a script on the host, with the host's directories in place of the default ones.
func (h *takeoverHost) shell(ctx context.Context, t *testing.T, script string) *exec.Cmd {
	t.Helper()
	// If `skep up` saw systemd, it would install a unit outside of the namespace.
	const prelude = `hostname "$0"
if [ -d /run/systemd ]; then mount -t tmpfs none /run/systemd; fi
skep() {
	case $1 in
	up) "$PROGRAM" "$@" --config= -H "$SOCKET" --data-root "$DATA" --exec-root "$EXEC" --plugin-dir "$EXEC/plugins" --cgroup-parent "$CGROUP" ;;
	down) "$PROGRAM" "$@" --data-root "$DATA" ;;
	*) "$PROGRAM" -H "$SOCKET" "$@" ;;
	esac
}
`
	paths := strings.NewReplacer("/var/lib/docker", filepath.Join(h.node.Dir, "data"), "/var/lib/skep", h.dataRoot())
	cmd := exec.CommandContext(ctx, "nsenter", "--net=/run/netns/"+h.netns(), "unshare", "--mount", "--uts",
		"sh", "-ec", prelude+paths.Replace(script), h.node.Name)
	cmd.Env = append(os.Environ(), "PROGRAM="+harness.SkepBinary(t), "SOCKET=unix://"+h.skepSocket(), "DATA="+h.dataRoot(),
		"EXEC="+h.execRoot, "CGROUP="+h.Cgroup()+"/skep", "PATH="+os.Getenv("PATH")+":/usr/sbin:/sbin",
		"DOCKER_HOST=unix://"+h.node.Socket, "DOCKER_CONTEXT=", "DOCKER_CONFIG="+filepath.Join(h.node.Dir, "client"))
	cmd.WaitDelay = 5 * time.Second
	return cmd
}

// runOn runs a script on several hosts at once.
func runOn(t *testing.T, script string, hosts ...*takeoverHost) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	outputs := make([]strings.Builder, len(hosts))
	var started []*exec.Cmd
	for i, h := range hosts {
		cmd := h.shell(ctx, t, script)
		cmd.Stdout, cmd.Stderr = &outputs[i], &outputs[i]
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		started = append(started, cmd)
	}
	for i, cmd := range started {
		if err := cmd.Wait(); err != nil {
			t.Fatalf("on %s: %s: %v\n%s", hosts[i].node.Name, script, err, &outputs[i])
		}
	}
}

// stopDocker stops the engines as systemd does: each stops its containers, and exits.
func stopDocker(t *testing.T, hosts ...*takeoverHost) {
	t.Helper()
	for _, h := range hosts {
		// The PID file has the daemon's PID in its own namespace.
		pid := h.Cmd.Process.Pid
		children, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/children", pid, pid))
		if err != nil {
			t.Fatal(err)
		}
		daemon, err := strconv.Atoi(strings.TrimSpace(string(children)))
		if err != nil {
			t.Fatal(err)
		}
		if err := syscall.Kill(daemon, syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
	}
	for _, h := range hosts {
		cmd := h.Cmd
		timeout := time.AfterFunc(90*time.Second, func() { _ = cmd.Process.Kill() })
		if err := cmd.Wait(); err != nil {
			t.Logf("Docker on %s: %v", h.node.Name, err)
		}
		timeout.Stop()
		h.Cmd = nil
	}
}

// useSocket directs the test's clients of this host to a socket.
func (h *takeoverHost) useSocket(socket string) {
	for i := range h.s.Nodes {
		if h.s.Nodes[i].Name == h.node.Name {
			h.s.Nodes[i].Socket = socket
		}
	}
}

// manual returns the only code block of the manual's page that contains text. The pairs replace its placeholders.
func manual(t *testing.T, text string, pairs ...string) string {
	t.Helper()
	page, err := os.ReadFile("../../docs/operate/docker-engine.md")
	if err != nil {
		t.Fatal(err)
	}
	var found []string
	for _, block := range regexp.MustCompile(`(?m)(^ {4}.*\n)+`).FindAllString(string(page), -1) {
		if strings.Contains(block, text) {
			found = append(found, block)
		}
	}
	if len(found) != 1 {
		t.Fatalf("the manual has %d code blocks with %q", len(found), text)
	}
	return strings.NewReplacer(pairs...).Replace(found[0])
}
