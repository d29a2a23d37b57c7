package network

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestNetwork tests overlay networks on a swarm of three managers and two workers.
func TestNetwork(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 3, 2)
	m := s.ByRole("manager")[0]
	s.LoadImages(t)
	s.Docker(t, m, "network", "create", "-d", "overlay", "--attachable", "back")
	steps := []struct {
		name string
		run  func(*testing.T, *harness.Swarm, string)
	}{
		{"Refusals", testNetworkRefusals},
		{"NamesAndAddresses", testNames},
		{"Mesh", testMesh},
		{"NoRequestLost", testNoRequestLost},
		{"Isolation", testIsolation},
		{"NodeNetworks", testNodeNetworks},
		{"Removal", testNetworkRemoval},
	}
	for _, step := range steps {
		if !t.Run(step.name, func(t *testing.T) { step.run(t, s, m) }) {
			t.Logf("step %s failed; later steps may fail because of it", step.name)
		}
	}
}

func testNetworkRefusals(t *testing.T, s *harness.Swarm, m string) {
	for _, c := range []struct{ args, want string }{
		{"network create -d overlay back", "already exists"},
		{"network create -d overlay --subnet 10.9.0.0/24 --gateway 10.8.0.1 odd", "gateway"},
		{"network rm no-such-network", "not found"},
		{"service create -d --name n --network nowhere " + testimage.V1, "not found"},
		{"service create -d --name n --network ingress " + testimage.V1, "ingress"},
	} {
		out, err := s.TryDocker(t, 20*time.Second, m, strings.Fields(c.args)...)
		if err == nil || !strings.Contains(out+err.Error(), c.want) {
			t.Errorf("docker %s: %v: %s; want an error with %q", c.args, err, out, c.want)
		}
	}
}

func testNames(t *testing.T, s *harness.Swarm, m string) {
	s.Docker(t, m, "service", "create", "--name", "api", "--mode", "global", "--network", "back", testimage.V1, "serve", ":80")
	s.Docker(t, m, "service", "create", "--name", "probe", "--mode", "global", "--network", "name=back,alias=seeker", testimage.V1)
	hosts := map[string]bool{}
	for _, n := range s.Nodes {
		for _, one := range s.Nodes { // every task answers from every node, by its own name and address
			name := ""
			for _, task := range s.WantRunning(t, m, "api", len(s.Nodes), 30*time.Second) {
				if task.Node == one.Name {
					name = fmt.Sprintf("api.%s.%s", s.NodeID(t, m, one.Name), task.ID)
				}
			}
			out, err := s.Exec(t, n.Name, "probe", "/bin/testapp", "get", "http://"+name+"/")
			if err != nil {
				t.Errorf("%s does not reach %s: %v", n.Name, name, err)
			}
			hosts[strings.Fields(out + " ?")[0]] = true
		}
		seen := map[string]bool{}
		for range 20 {
			out, err := s.Exec(t, n.Name, "probe", "/bin/testapp", "get", "http://api/")
			if err != nil {
				t.Fatalf("%s does not reach the service address: %v", n.Name, err)
			}
			seen[strings.Fields(out + " ?")[0]] = true
		}
		if len(seen) < 2 {
			t.Errorf("twenty requests from %s all went to %v", n.Name, seen)
		}
		for name, want := range map[string]int{"api": 1, "seeker": 1, "tasks.api": len(s.Nodes)} {
			out, err := s.Exec(t, n.Name, "probe", "/bin/testapp", "resolve", name)
			if got := len(strings.Fields(out)); err != nil || got != want {
				t.Errorf("%s: %s has %d addresses, want %d: %v\n%s", n.Name, name, got, want, err, out)
			}
			if name != "api" {
				continue
			}
			if out, err := s.Exec(t, n.Name, "probe", "busybox", "ping", "-c", "1", "-W", "3", out); err != nil {
				t.Errorf("%s: the service address does not answer ping: %v %s", n.Name, err, out)
			}
		}
	}
	if len(hosts) != len(s.Nodes) {
		t.Errorf("%d tasks answered by name, want %d: %v", len(hosts), len(s.Nodes), hosts)
	}
}

func testMesh(t *testing.T, s *harness.Swarm, m string) {
	// It has no health check and starts listening late, and must not get traffic before that.
	s.Docker(t, m, "service", "create", "--name", "web", "--replicas", "4", "--network", "back", "--publish", "8080:80", testimage.V1,
		"serve", ":80", "1s")
	s.WantRunning(t, m, "web", 4, 30*time.Second)
	for _, n := range s.Nodes {
		seen := map[string]bool{}
		harness.Eventually(t, 10*time.Second, "the port of "+n.Name+" reaches at least two tasks", func() error {
			out, err := harness.Try(t, 20*time.Second, harness.SkepBinary(t), "dev", "exec", "--name", s.Name, m, "--", "curl",
				"-sS", "--max-time", "3", "http://"+n.Addr+":8080/")
			if err != nil {
				return err
			}
			seen[strings.Fields(out + " ?")[0]] = true
			if len(seen) < 2 {
				return fmt.Errorf("got %v", seen)
			}
			return nil
		})
	}
	if _, err := s.TryDocker(t, 20*time.Second, m, "service", "create", "-d", "--name", "thief", "--publish", "8080:80",
		testimage.V1); err == nil || !strings.Contains(err.Error(), "already in use by service 'web'") {
		t.Errorf("a second service with the same port: %v", err)
	}
}

// testNoRequestLost sends 500 requests per second to a service, by name from inside and by port from outside, while it
// is updated, scaled and moved, and a daemon and the leader are killed.
func testNoRequestLost(t *testing.T, s *harness.Swarm, m string) {
	app := harness.TestApp(t)
	w := s.ByRole("worker")
	leader, err := s.Leader(t, m)
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range s.ByRole("manager") { // this one keeps running while the leader is killed
		if n != leader {
			m = n
		}
	}
	// Each client sends requests for this long, repeatedly until all changes are made.
	const length = "30s"
	changing, done := context.WithCancel(t.Context())
	var group sync.WaitGroup
	defer group.Wait()
	defer done()
	client := func(name string, load func() (string, error)) {
		group.Go(func() {
			for changing.Err() == nil {
				out, err := load()
				if t.Logf("%s: %s", name, strings.TrimSpace(out)); !strings.Contains(out, " requests, 0 failed") {
					t.Errorf("requests were lost: %s: %s, %v", name, out, err)
					return
				}
			}
		})
	}
	address := s.Node(t, w[0]).Addr
	client("port", func() (string, error) {
		return harness.Try(t, 2*time.Minute, harness.SkepBinary(t), "dev", "exec", "--name", s.Name, m, "--", app, "load",
			"http://"+address+":8080/", length, "500")
	})
	probe := s.Docker(t, m, "ps", "-q", "--filter", `name=probe\.`)
	client("name", func() (string, error) {
		return s.TryDocker(t, 2*time.Minute, m, "exec", probe, "/bin/testapp", "load", "http://web/", length, "500")
	})
	say := func(what string) { t.Logf("%s %s", time.Now().Format("15:04:05.000"), what) }
	say("update, stop first")
	s.Docker(t, m, "service", "update", "--force", "--update-parallelism", "1", "--update-monitor", "500ms",
		"--update-order", "stop-first", "web")
	say("update, start first")
	s.Docker(t, m, "service", "update", "--force", "--update-order", "start-first", "web")
	say("scale")
	s.Docker(t, m, "service", "scale", "web=2")
	s.Docker(t, m, "service", "scale", "web=4")
	say("drain")
	s.Docker(t, m, "node", "update", "--availability", "drain", w[1])
	s.WantRunning(t, m, "web", 4, 30*time.Second)
	s.Docker(t, m, "node", "update", "--availability", "active", w[1])
	say("kill a daemon")
	s.Dev(t, "kill", w[0])
	time.Sleep(500 * time.Millisecond)
	s.Dev(t, "start", w[0])
	say("kill the leader's daemon")
	s.Dev(t, "kill", leader)
	time.Sleep(2 * time.Second)
	s.Dev(t, "start", leader)
	say("done")
	time.Sleep(3 * time.Second) // effects of the restart may be delayed
	done()
	group.Wait()
	for _, n := range s.ByRole("manager") {
		s.WantReady(t, n, leader)
	}
}

// testIsolation checks that two networks with the same subnet are isolated.
func testIsolation(t *testing.T, s *harness.Swarm, m string) {
	s.Docker(t, m, "network", "create", "-d", "overlay", "--internal", "closed")
	s.Docker(t, m, "service", "create", "--name", "hermit", "--network", "closed", testimage.V1, "serve", ":80")
	one := s.WantRunning(t, m, "hermit", 1, 30*time.Second)[0]
	if out, err := s.Exec(t, m, "probe", "/bin/testapp", "get", "http://hermit/"); err == nil {
		t.Errorf("a name of another network resolved: %s", out)
	}
	if out, err := s.Exec(t, one.Node, "hermit", "/bin/testapp", "get", "http://api/"); err == nil {
		t.Errorf("a name of another network resolved: %s", out)
	}
	if out, _ := s.Exec(t, one.Node, "hermit", "ip", "route"); strings.Contains(out, "default") {
		t.Errorf("an internal network has external connectivity: %s", out)
	}
	s.Docker(t, m, "service", "rm", "hermit")
}

func testNetworkRemoval(t *testing.T, s *harness.Swarm, m string) {
	if _, err := s.TryDocker(t, 20*time.Second, m, "network", "rm", "back"); err == nil || !strings.Contains(err.Error(), "in use") {
		t.Errorf("removing a network in use: %v", err)
	}
	s.Docker(t, m, "service", "rm", "api", "probe", "web")
	s.Docker(t, m, "network", "rm", "back", "closed")
	for _, n := range s.Nodes {
		harness.Eventually(t, 30*time.Second, "nothing of the networks is left on "+n.Name, func() error {
			if left := s.Docker(t, n.Name, "ps", "-aq"); left != "" {
				return fmt.Errorf("containers %s", left)
			}
			if left := s.Docker(t, n.Name, "network", "ls", "-q", "--filter", "name=back"); left != "" {
				return fmt.Errorf("network %s", left)
			}
			return nil
		})
	}
}
