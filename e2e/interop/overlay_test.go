package interop

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestInteropMixed shares overlay networks between Skep nodes and a Docker Engine. The kernel may lack IPVS, so it
// omits the engine's own load balancing: virtual IPs in its containers, and published ports on its host.
func TestInteropMixed(t *testing.T) {
	s := harness.NewSwarm(t, 1, 1)
	d := addDocker(t, s, "d1")
	s.LoadImages(t)
	joinSwarm(t, s, "d1", "m1", "worker")
	s.Docker(t, "m1", "network", "create", "--driver", "overlay", "--attachable", "net")
	createGreeter(t, s, "every", "--mode", "global", "--endpoint-mode", "dnsrr", "--network", "name=net,alias=nick")
	for _, step := range []struct {
		name string
		run  func(t *testing.T, s *harness.Swarm, d *dockerEngine)
	}{
		{"EachOther", mixedEachOther},
		{"ServiceAddress", mixedServiceAddress},
		{"TaskMoves", mixedTaskMoves},
		{"PublishedPorts", mixedPublishedPorts},
		{"Router", mixedRouter},
		{"Containers", mixedContainers},
		{"Refused", mixedRefused},
		{"Killed", mixedKilled},
		{"NothingLeft", mixedNothingLeft},
	} {
		if !t.Run(step.name, func(t *testing.T) { step.run(t, s, d) }) {
			t.FailNow()
		}
	}
}

// mixedRouter serves the tasks on all nodes, the engine's too, through the HTTPS routers of the Skep nodes.
func mixedRouter(t *testing.T, s *harness.Swarm, _ *dockerEngine) {
	roots := s.EnableHTTPS(t, "m1")
	s.Docker(t, "m1", "service", "update", "--detach", "--label-add", "skep.https=every.test", "every")
	for _, node := range []string{"m1", "w1"} {
		transport := harness.RouterTransport(harness.NetNS(s.Node(t, "m1").PID), roots, func() string { return s.Node(t, node).Addr })
		client, seen := &http.Client{Timeout: 5 * time.Second, Transport: transport}, map[string]bool{}
		harness.Eventually(t, time.Minute, "the router on "+node+" reaches all tasks", func() error {
			resp, err := client.Get("https://every.test/")
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			if body, _ := io.ReadAll(resp.Body); resp.StatusCode == http.StatusOK {
				seen[strings.Fields(string(body))[1]] = true
			}
			if len(seen) < 3 {
				return fmt.Errorf("got %v", seen)
			}
			return nil
		})
		transport.CloseIdleConnections()
	}
	if out, err := s.Skep(t, "m1", "explain", "https://every.test"); err != nil || !strings.Contains(out, "there is no router on node d1") {
		t.Errorf("skep explain: %s, %v", out, err)
	}
	s.Docker(t, "m1", "service", "update", "--detach", "--label-rm", "skep.https", "every")
}

// createGreeter makes a service whose tasks answer with the name of their node.
func createGreeter(t *testing.T, s *harness.Swarm, name string, flags ...string) {
	t.Helper()
	s.CreateService(t, "m1", name, append([]string{"--detach", "--quiet", "--env", "GREETING={{.Node.Hostname}}"}, flags...), "serve")
}

// survey runs `testapp survey` in the container of the service "every" on a node.
func survey(t *testing.T, s *harness.Swarm, node string, what ...string) ([][]string, error) {
	t.Helper()
	out, err := s.Exec(t, node, "every", append([]string{"/bin/testapp", "survey"}, what...)...)
	var lines [][]string
	for line := range strings.Lines(out) {
		lines = append(lines, strings.Fields(line))
	}
	if err == nil && len(lines) != len(what) {
		err = fmt.Errorf("the survey returned %q", out)
	}
	return lines, err
}

// resolve resolves a name in the container of the service "every" on a node.
func resolve(t *testing.T, s *harness.Swarm, node, name string) ([]string, error) {
	t.Helper()
	out, err := s.Exec(t, node, "every", "/bin/testapp", "resolve", name)
	return strings.Fields(out), err
}

// wantTasks waits until a name resolves to exactly the tasks on the given nodes, and all of them respond.
func wantTasks(t *testing.T, s *harness.Swarm, from, name string, nodes ...string) {
	t.Helper()
	slices.Sort(nodes)
	harness.Eventually(t, 30*time.Second, fmt.Sprintf("%s reaches %s on %v", from, name, nodes), func() error {
		addrs, err := resolve(t, s, from, name)
		if err != nil || len(addrs) != len(nodes) {
			return harness.Unexpected(fmt.Sprint(addrs), err)
		}
		var servers []string
		for _, a := range addrs {
			servers = append(servers, a+":80")
		}
		lines, err := survey(t, s, from, servers...)
		if err != nil {
			return err
		}
		var answers []string
		for _, l := range lines {
			answers = append(answers, l[1])
		}
		if slices.Sort(answers); !slices.Equal(answers, nodes) {
			return fmt.Errorf("got %v", lines)
		}
		return nil
	})
}

func mixedEachOther(t *testing.T, s *harness.Swarm, _ *dockerEngine) {
	s.WantRunning(t, "m1", "every", 3, time.Minute)
	for _, from := range []string{"m1", "w1", "d1"} {
		for _, name := range []string{"every", "tasks.every", "nick", "tasks.nick"} {
			wantTasks(t, s, from, name, "m1", "w1", "d1")
		}
		wantLarge(t, s, from)
	}
	s.WantNetCheckClean(t, "m1")
}

// wantLarge pings all tasks from a node with packets that need fragmentation.
func wantLarge(t *testing.T, s *harness.Swarm, from string) {
	t.Helper()
	addrs, err := resolve(t, s, from, "every")
	if err != nil {
		t.Fatal(err)
	}
	for _, a := range addrs {
		if out, err := s.Exec(t, from, "every", "busybox", "ping", "-c", "1", "-W", "3", "-s", "4000", a); err != nil {
			t.Errorf("%s pings %s: %v %s", from, a, err, out)
		}
	}
}

// mixedServiceAddress checks that a virtual IP in Skep's containers reaches tasks on the engine.
func mixedServiceAddress(t *testing.T, s *harness.Swarm, d *dockerEngine) {
	createGreeter(t, s, "back", append(on("d1"), "--replicas", "2", "--network", "net")...)
	s.WantRunning(t, "m1", "back", 2, time.Minute)
	for _, from := range []string{"m1", "w1"} {
		harness.Eventually(t, 20*time.Second, from+" reaches the service address", func() error {
			lines, err := survey(t, s, from, "back")
			if err != nil {
				return err
			}
			if l := lines[0]; strings.Contains(l[1], ",") || strings.Count(l[2], ",") != 1 || l[3] != "d1" {
				return fmt.Errorf("got %v", l)
			}
			return nil
		})
	}
	wantTasks(t, s, "d1", "tasks.back", "d1", "d1")
	s.Docker(t, "m1", "service", "rm", "back")
	// The engine's IPVS would forward its containers' traffic to Skep's tasks from its own address in the network.
	addrs, err := resolve(t, s, "w1", "every")
	if err != nil {
		t.Fatal(err)
	}
	var answers []string
	for _, a := range addrs {
		out, err := d.inside(t, "lb_"+s.Docker(t, "m1", "network", "inspect", "--format", "{{.Id}}", "net")[:9], "curl",
			"-sS", "--max-time", "5", "http://"+a+"/")
		if err != nil {
			t.Errorf("%s from the address of the engine: %v, %s", a, err, out)
		}
		answers = append(answers, strings.Fields(out + " ? ?")[1])
	}
	if slices.Sort(answers); !slices.Equal(answers, []string{"d1", "m1", "w1"}) {
		t.Errorf("the address of the engine gets answers from %v", answers)
	}
}

// mixedTaskMoves checks that DNS on all nodes follows a task that moves between the two kinds of nodes.
func mixedTaskMoves(t *testing.T, s *harness.Swarm, _ *dockerEngine) {
	createGreeter(t, s, "mover", append(on("d1"), "--endpoint-mode", "dnsrr", "--network", "net")...)
	at := "d1"
	for _, next := range []string{"w1", "d1", ""} {
		for _, from := range []string{"m1", "w1", "d1"} {
			wantTasks(t, s, from, "mover", at)
		}
		if next != "" {
			s.Docker(t, "m1", "service", "update", "--detach", "--no-resolve-image",
				"--constraint-rm", "node.hostname=="+at, "--constraint-add", "node.hostname=="+next, "mover")
		}
		at = next
	}
	s.Docker(t, "m1", "service", "rm", "mover")
}

// mixedPublishedPorts checks that a published port on Skep's nodes reaches a task on the engine, and that traffic
// forwarded as by the engine's IPVS reaches Skep's tasks.
func mixedPublishedPorts(t *testing.T, s *harness.Swarm, d *dockerEngine) {
	createGreeter(t, s, "outer", append(on("d1"), "--publish", "8080:80")...)
	createGreeter(t, s, "inner", append(on("w1"), "--publish", "8081:80")...)
	s.WantRunning(t, "m1", "outer", 1, time.Minute)
	inner := s.WantRunning(t, "m1", "inner", 1, time.Minute)[0]
	for port, at := range map[string]string{"8080": "d1", "8081": "w1"} {
		for _, entry := range []string{"m1", "w1"} {
			harness.Eventually(t, 20*time.Second, "port "+port+" of "+entry+" leads to "+at, func() error {
				out, err := fetchOn(t, s, "m1", "http://"+s.Node(t, entry).Addr+":"+port+"/")
				if err != nil || !strings.Contains(out, " "+at+" ") {
					return harness.Unexpected(out, err)
				}
				return nil
			})
		}
	}
	// IPVS would keep the published port and replace the client's address with that of this namespace.
	prefix := s.Docker(t, "m1", "inspect", "--format", "{{range .NetworksAttachments}}{{index .Addresses 0}}{{end}}", inner.ID)
	addr, _, _ := strings.Cut(prefix, "/")
	harness.Eventually(t, 20*time.Second, "the engine forwards to the task on w1", func() error {
		out, err := d.inside(t, "ingress_sbox", "curl", "-sS", "--max-time", "5", "http://"+addr+":8081/")
		if err != nil || !strings.Contains(out, " w1 10.0.0.") {
			return harness.Unexpected(out, err)
		}
		return nil
	})
	s.Docker(t, "m1", "service", "rm", "outer", "inner")
}

// inside runs a command in one of the engine's namespaces, which are visible only in its mount namespace.
func (e *dockerEngine) inside(t *testing.T, ns string, command ...string) (string, error) {
	t.Helper()
	unshare := strconv.Itoa(e.Cmd.Process.Pid)
	children, err := os.ReadFile(filepath.Join("/proc", unshare, "task", unshare, "children"))
	pids := strings.Fields(string(children))
	if err != nil || len(pids) == 0 {
		t.Fatalf("find Docker Engine's process: %v", err)
	}
	args := []string{"--mount", "--target", pids[0], "nsenter", "--net=" + filepath.Join(e.node.Dir, "run", "netns", ns)}
	return harness.Try(t, 20*time.Second, "nsenter", append(args, command...)...)
}

// mixedContainers checks that standalone containers can use the network too.
func mixedContainers(t *testing.T, s *harness.Swarm, _ *dockerEngine) {
	for _, node := range []string{"m1", "d1"} {
		name := "guest-" + node
		s.Docker(t, node, "run", "--detach", "--name", name, "--network", "net", "--env", "GREETING="+node, testimage.V1, "serve")
		addr := s.Docker(t, node, "inspect", "--format", "{{.NetworkSettings.Networks.net.IPAddress}}", name)
		for _, from := range []string{"m1", "w1", "d1"} {
			harness.Eventually(t, 20*time.Second, from+" reaches "+name, func() error {
				lines, err := survey(t, s, from, addr+":80")
				if err != nil || lines[0][1] != node {
					return harness.Unexpected(fmt.Sprint(lines), err)
				}
				return nil
			})
		}
		if addrs := strings.Fields(s.Docker(t, node, "exec", name, "/bin/testapp", "resolve", "every")); len(addrs) != 3 {
			t.Errorf("%s resolves every to %q", name, addrs)
		}
		s.Docker(t, node, "rm", "--force", name)
	}
}

// mixedRefused checks that features which Docker Engine cannot use are reported by name.
func mixedRefused(t *testing.T, s *harness.Swarm, _ *dockerEngine) {
	s.Docker(t, "m1", "network", "create", "--driver", "overlay", "--attachable", "--opt", "encrypted", "sealed")
	s.Docker(t, "m1", "network", "create", "--driver", "overlay", "--attachable", "--ipv6", "--subnet", "fd00:5::/64", "six")
	for network, why := range map[string]string{"sealed": "is encrypted", "six": "has IPv6"} {
		createGreeter(t, s, "on-"+network, append(on("d1"), "--network", network)...)
		wantPending(t, s, "m1", "on-"+network, "network "+network+" "+why+" and does not reach 1 node with Docker Engine")
		s.Docker(t, "m1", "service", "rm", "on-"+network)
		mustBeRefused(t, s, "d1", "network "+network+" "+why+" and does not reach Docker Engine", "run", "--rm", "--network", network,
			testimage.V1, "exit", "0")
		s.RemoveNetwork(t, "m1", network, 30*time.Second)
	}
}

// mixedKilled checks that an engine is dropped after a power loss and rediscovered when it returns, while a Skep node
// whose daemon is killed stays known.
func mixedKilled(t *testing.T, s *harness.Swarm, d *dockerEngine) {
	if err := d.kill(t.Context()); err != nil {
		t.Fatal(err)
	}
	wantNode(t, s, "m1", "d1", "Down", "Active")
	for _, from := range []string{"m1", "w1"} {
		wantTasks(t, s, from, "every", "m1", "w1")
	}
	s.WantNetCheckClean(t, "m1")
	d.start(t, engineFiles(t))
	wantNode(t, s, "m1", "d1", "Ready", "Active")
	s.WantRunning(t, "m1", "every", 3, time.Minute)
	s.Dev(t, "kill", "w1")
	s.Dev(t, "start", "w1")
	wantNode(t, s, "m1", "w1", "Ready", "Active")
	for _, from := range []string{"m1", "w1", "d1"} {
		wantTasks(t, s, from, "every", "m1", "w1", "d1")
	}
}

// mixedNothingLeft checks that no node keeps any state of the network once its services are gone.
func mixedNothingLeft(t *testing.T, s *harness.Swarm, _ *dockerEngine) {
	begin := time.Now()
	s.Docker(t, "m1", "service", "rm", "every")
	for _, node := range []string{"m1", "w1", "d1"} {
		wantNoContainer(t, s, node, "every")
	}
	if took := time.Since(begin); took > 15*time.Second { // removal does not wait for the engine to report
		t.Errorf("the tasks took %s to stop", took)
	}
	harness.Eventually(t, 30*time.Second, "the engine has left the network", func() error {
		out, err := s.TryDocker(t, 20*time.Second, "d1", "network", "ls", "--format", "{{.Name}}")
		if err != nil || slices.Contains(strings.Fields(out), "net") {
			return harness.Unexpected(out, err)
		}
		return nil
	})
	s.WantNetCheckClean(t, "m1")
	s.RemoveNetwork(t, "m1", "net", 30*time.Second)
	if out := s.Docker(t, "m1", "node", "inspect", "--format", "{{.Status.State}}", "d1"); out != "ready" {
		t.Errorf("the engine is %s", out)
	}
}
