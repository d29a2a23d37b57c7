package https

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/internal/core/task/logs"
	"github.com/skep-dev/skep/internal/platform/process"
	"github.com/skep-dev/skep/internal/platform/programs"
)

const routerMetricsAddr = "127.0.0.1:9323"

// routerSwarm has the nodes m1 and w1. The tasks run on m1 and the clients use the router of w1.
type routerSwarm struct {
	*harness.Swarm

	clients   routerClients
	execRoots map[string]string
}

// TestRouterProcess follows a node's router from the first route to the last.
func TestRouterProcess(t *testing.T) {
	s := &routerSwarm{Swarm: harness.NewSwarm(t, 1, 1, "--daemon-arg=--metrics-addr="+routerMetricsAddr)}
	s.execRoots = map[string]string{"m1": s.ExecRoot(t, "m1"), "w1": s.ExecRoot(t, "w1")}
	s.LoadImages(t)
	s.clients = routerClients{host: s.NewExternalHost(t), roots: s.EnableHTTPS(t, "m1"), node: s.Node(t, "w1").Addr}
	s.Docker(t, "m1", "network", "create", "-d", "overlay", "front")
	s.Docker(t, "m1", "network", "create", "-d", "overlay", "back")
	s.wantRouters(t, "w1", 0)

	other, err := harness.ListenIn(t.Context(), s.Node(t, "w1").PID, ":80")
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	s.create(t, "shop_web", "front", "skep.https=web.test")
	s.wantServed(t, "https://web.test/")
	s.WantProblem(t, "m1", time.Minute, "w1", "another program listens on port 80")
	other.Close()
	s.WantProblem(t, "m1", time.Minute)

	// A link is added while a connection uses another.
	_, ping := s.clients.websocket(t, "https://web.test/")
	s.create(t, "rpc", "back", "skep.https=rpc.test", "skep.https.backend=h2c")
	s.wantServed(t, "https://rpc.test/")
	if err := ping(); err != nil {
		t.Errorf("websocket after a network was added: %v", err)
	}
	for _, step := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"confinement", s.confinement},
		{"logs and metrics", s.logsAndMetrics},
		{"request ID", s.requestID},
		{"killed without a manager", s.killed},
		{"daemon restart and upgrade", s.upgrade},
		{"changed port", s.changedPort},
		{"end", s.end},
	} {
		if !t.Run(step.name, step.run) {
			return
		}
	}
}

func (s *routerSwarm) create(t *testing.T, name, network string, labels ...string) {
	t.Helper()
	flags := []string{"--detach", "--network", network, "--constraint", "node.hostname==m1", "--update-order", "start-first"}
	if stack, _, ok := strings.Cut(name, "_"); ok {
		labels = append(labels, "com.docker.stack.namespace="+stack)
	}
	for _, label := range labels {
		flags = append(flags, "--label", label)
	}
	s.CreateService(t, "m1", name, flags, "site")
}

func (s *routerSwarm) wantServed(t *testing.T, url string) {
	t.Helper()
	harness.Eventually(t, time.Minute, url+" is served, and the task sees the client's address", func() error {
		body, err := s.clients.postOnce(url)
		if err != nil {
			return err
		}
		return harness.Contains(body, " "+s.clients.host.Addr.String()+" 5")
	})
}

// wantRouters waits until a node has n router processes, and returns them.
func (s *routerSwarm) wantRouters(t *testing.T, node string, n int) (found []process.Process) {
	t.Helper()
	harness.Eventually(t, 30*time.Second, fmt.Sprintf("%s has %d routers", node, n), func() error {
		var err error
		found, err = process.Select(func(e process.Entry) bool {
			return len(e.Args) == 2 && filepath.Base(e.Args[0]) == programs.Router && strings.HasPrefix(e.Args[1], s.execRoots[node]+"/")
		})
		if err != nil || len(found) != n {
			return harness.Unexpected(fmt.Sprint(found), err)
		}
		return nil
	})
	return found
}

func (s *routerSwarm) confinement(t *testing.T) {
	pid := s.wantRouters(t, "w1", 1)[0].PID
	threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", pid))
	for _, path := range threads {
		status, err := os.ReadFile(path)
		for _, want := range []string{`Uid:(\s65534){4}`, `Gid:(\s65534){4}`, `Groups:\s*`, `CapPrm:\s0+`, `CapEff:\s0+`, `NoNewPrivs:\s1`} {
			if err == nil && !regexp.MustCompile("(?m)^"+want+"$").Match(status) {
				t.Errorf("%s lacks %s:\n%s", path, want, status)
			}
		}
	}
	if info, err := os.Stat(fmt.Sprintf("/proc/%d/mem", pid)); err != nil || info.Sys().(*syscall.Stat_t).Uid != 0 {
		t.Errorf("its own user may read its memory (%v)", err)
	}
	if files, err := os.ReadDir(fmt.Sprintf("/proc/%d/root", pid)); err != nil || len(files) != 1 || files[0].Type() != os.ModeSocket {
		t.Errorf("its root directory holds %v (%v), want only its socket", files, err)
	}
	inside := func(command ...string) string {
		return strings.TrimSpace(harness.Run(t, "nsenter", append([]string{"--net=" + harness.NetNS(pid)}, command...)...))
	}
	if got := inside("cat", "/proc/sys/net/ipv4/ip_forward"); got != "0" {
		t.Errorf("forwarding is %s", got)
	}
	if got := inside("ss", "-Hlntu"); got != "" {
		t.Errorf("sockets listen in its namespace:\n%s", got)
	}
	if got := inside("ip", "route"); strings.Contains(got, "default") || strings.Count(got, "\n") != 1 {
		t.Errorf("its routes, want one for each overlay network:\n%s", got)
	}
	if got := s.Docker(t, "w1", "ps", "-aq"); got != "" {
		t.Errorf("containers on w1: %s", got)
	}
	s.WantNetCheckClean(t, "m1")
}

func (s *routerSwarm) logsAndMetrics(t *testing.T) {
	follow := exec.CommandContext(t.Context(), harness.SkepBinary(t), "-H", "unix://"+s.Node(t, "m1").Socket, "logs", "--https", "-f", "shop_web")
	out, _ := follow.StdoutPipe()
	if err := follow.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _, _ = follow.Process.Kill(), follow.Wait() }()
	defer time.AfterFunc(time.Minute, func() { follow.Process.Kill() }).Stop()
	lines := bufio.NewScanner(out)
	for _, node := range []string{"w1", "m1"} {
		through := s.clients
		through.node = s.Node(t, node).Addr
		if _, err := through.postOnce("https://web.test/through/" + node + "?token=secret"); err != nil {
			t.Fatal(err)
		}
		want := fmt.Sprintf("shop_web@%s | %s POST web.test/through/%[1]s HTTP/1.1 200 ", node, through.host.Addr)
		for !strings.HasPrefix(lines.Text(), want) {
			if !lines.Scan() {
				t.Fatalf("skep logs --https -f ended without %q", want)
			}
		}
	}
	tail, err := s.Skep(t, "m1", "--json", "logs", "--https", "--tail", "1", "shop")
	var paths []string
	for line := range strings.Lines(tail) {
		var entry struct{ Request logs.Access }
		if json.Unmarshal([]byte(line), &entry) != nil || entry.Request.Status != 200 || !strings.HasPrefix(entry.Request.Task, "shop_web.1") {
			t.Errorf("unexpected entry %s", line)
		}
		paths = append(paths, entry.Request.Path)
	}
	if err != nil || !slices.Equal(paths, []string{"/through/w1", "/through/m1"}) || strings.Contains(tail, "secret") {
		t.Errorf("the last line of each node: %v\n%s", err, tail)
	}
	if out, err := s.Skep(t, "m1", "logs", "--https", "w1"); err == nil || !strings.Contains(out, "name a service or a stack") {
		t.Errorf("the access log of a node: %v\n%s", err, out)
	}

	if out, err := s.Skep(t, "m1", "https", "grant", "web.test", "--stack", "shop"); err != nil {
		t.Fatal(out, err)
	}
	dir := t.TempDir()
	file := filepath.Join(dir, "anna.dockercontext")
	if out, err := s.Skep(t, "m1", "user", "add", "anna", "--role", "viewer", "--stack", "shop", "-o", file); err != nil {
		t.Fatal(out, err)
	}
	harness.Run(t, "docker", "--config", dir, "context", "import", "anna", file)
	for service, want := range map[string]string{"shop_web": "shop_web@w1 | ", "rpc": "there is no service"} {
		out, _ := harness.Try(t, time.Minute, harness.SkepBinary(t), "dev", "exec", "--name", s.Name, "w1", "--", "env", "-u", "DOCKER_HOST",
			"NO_PROXY=*", "DOCKER_CONFIG="+dir, "DOCKER_CONTEXT=anna", harness.SkepBinary(t), "logs", "--https", service)
		if !strings.Contains(out, want) {
			t.Errorf("a viewer of the stack shop reads %s, want %q:\n%s", service, want, out)
		}
	}

	metrics := s.metrics(t)
	for _, want := range []string{
		`skep_router_requests_total{class="2xx",service="rpc"} 1`, `skep_router_requests_total{class="1xx",service="shop_web"} 1`,
		`skep_router_request_duration_seconds_count{service="rpc"}`, `skep_router_requests_in_flight{service="rpc"} 0`, "skep_router_connections 1",
	} {
		if !strings.Contains(metrics, want) {
			t.Errorf("the metrics lack %s", want)
		}
	}
}

func (s *routerSwarm) metrics(t *testing.T) string {
	t.Helper()
	transport := harness.RouterTransport(harness.NetNS(s.Node(t, "w1").PID), nil, func() string { return "127.0.0.1" })
	defer transport.CloseIdleConnections()
	response, err := (&http.Client{Transport: transport}).Get("http://" + routerMetricsAddr + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body)
	return string(text)
}

// killed restarts the daemon, which must then restart the router from the state that it recovered.
func (s *routerSwarm) killed(t *testing.T) {
	first := s.wantRouters(t, "w1", 1)[0]
	s.Dev(t, "kill", "m1")
	s.Dev(t, "kill", "w1")
	if _, err := s.clients.postOnce("https://web.test/"); err != nil {
		t.Errorf("without any daemon: %v", err)
	}
	s.Dev(t, "start", "w1")
	s.Refresh(t)
	if got := s.metrics(t); !strings.Contains(got, `skep_router_requests_total{class="2xx",service="shop_web"} 1`) {
		t.Error("the request while the daemon was down is not counted")
	}
	if now := s.wantRouters(t, "w1", 1)[0]; now != first {
		t.Errorf("the daemon replaced the router %v by %v", first, now)
	}
	if err := first.Kill(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := s.clients.postOnce("https://web.test/"); err != nil {
		t.Errorf("the first connection after the router was killed: %v", err)
	}
	if got := s.metrics(t); !strings.Contains(got, "skep_router_restarts_total 1") {
		t.Error("the restart is not counted")
	}
	s.Dev(t, "start", "m1")
	s.Refresh(t)
	s.WantReady(t, "m1", "w1")
	s.WantProblem(t, "m1", time.Minute)
}

// installAgain returns the path of a skep whose skep-router is another file, as after an upgrade.
func installAgain(t *testing.T) string {
	t.Helper()
	dir, from := t.TempDir(), filepath.Dir(harness.SkepBinary(t))
	for _, name := range []string{programs.Containerd, programs.Shim, programs.Init, programs.Keeper} {
		if err := os.Symlink(filepath.Join(from, name), filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	harness.Run(t, "cp", filepath.Join(from, "skep"), filepath.Join(from, programs.Router), dir)
	return filepath.Join(dir, "skep")
}

func (s *routerSwarm) restartDaemon(t *testing.T, program string) {
	t.Helper()
	daemon, err := process.Find(s.Node(t, "w1").PID)
	if err == nil {
		err = daemon.Stop(t.Context(), time.Minute)
	}
	if err != nil {
		t.Fatal(err)
	}
	harness.Run(t, program, "dev", "start", "--name", s.Name, "w1")
	s.Refresh(t)
	s.WantReady(t, "m1", "w1")
}

func (s *routerSwarm) upgrade(t *testing.T) {
	old, upgraded := s.wantRouters(t, "w1", 1)[0], installAgain(t)
	websocket, ping := s.clients.websocket(t, "https://web.test/")
	idle := s.clients.transport(1) // its connection stays with the old router
	defer idle.CloseIdleConnections()
	before, err := s.clients.post(idle, "https://rpc.test/")
	if err != nil {
		t.Fatal(err)
	}
	stop := s.clients.load(t)
	s.restartDaemon(t, upgraded)
	both := s.wantRouters(t, "w1", 2)
	s.restartDaemon(t, upgraded) // it finds both again
	s.Docker(t, "m1", "service", "update", "--detach", "--force", "rpc")
	harness.Eventually(t, time.Minute, "the task of rpc is replaced", func() error {
		if task, _, _ := strings.Cut(before, " "); strings.Contains(s.Docker(t, "m1", "ps", "-q"), task) {
			return errors.New("the previous one runs")
		}
		return nil
	})
	if after, err := s.clients.post(idle, "https://rpc.test/"); err != nil || after == before {
		t.Errorf("the old router does not know the new task: %q, %v", after, err)
	}
	if err := ping(); err != nil {
		t.Errorf("websocket: %v", err)
	}
	websocket.Close()
	if last := s.wantRouters(t, "w1", 1)[0]; last == old || !slices.Contains(both, last) {
		t.Errorf("router %v is left of %v; the old one was %v", last, both, old)
	}
	s.restartDaemon(t, harness.SkepBinary(t)) // a rollback
	s.wantRouters(t, "w1", 1)
	stop()
}

func (s *routerSwarm) changedPort(t *testing.T) {
	_, ping := s.clients.websocket(t, "https://web.test/")
	s.EnableHTTPS(t, "m1", "--https-port", "8443")
	s.wantServed(t, "https://web.test:8443/")
	if _, err := s.clients.postOnce("https://web.test/"); err == nil || !strings.Contains(err.Error(), "refused") {
		t.Errorf("the previous port: %v", err)
	}
	s.Docker(t, "m1", "service", "rm", "rpc")
	s.RemoveNetwork(t, "m1", "back", time.Minute)
	if err := ping(); err != nil {
		t.Errorf("websocket after the port changed and a network was removed: %v", err)
	}
}

func (s *routerSwarm) end(t *testing.T) {
	s.Docker(t, "w1", "swarm", "leave")
	s.wantRouters(t, "w1", 0)
	s.wantRouters(t, "m1", 1)
	s.Docker(t, "m1", "service", "update", "--detach", "--label-rm", "skep.https", "shop_web")
	s.wantRouters(t, "m1", 0)
	for _, node := range []string{"m1", "w1"} {
		harness.Eventually(t, 10*time.Second, "the port of "+node+" is free, and the router's files are gone", func() error {
			l, err := harness.ListenIn(t.Context(), s.Node(t, node).PID, ":8443")
			if err != nil {
				return err
			}
			l.Close()
			left, _ := filepath.Glob(filepath.Join(s.Node(t, node).Dir, "data/router/access/*"))
			namespace, _ := filepath.Glob(filepath.Join(s.execRoots[node], "netns", programs.Router))
			left = append(left, namespace...)
			if len(left) > 0 {
				return fmt.Errorf("files are left: %v", left)
			}
			return nil
		})
	}
}
