package faults

import (
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
	"github.com/skep-dev/skep/internal/sim/seed"
)

// chaosServices is the number of services in TestNetworkChaos.
const chaosServices = 20

// chaos is a swarm with its desired state and the current faults of its nodes.
type chaos struct {
	*harness.Swarm

	t        *testing.T
	r        *rand.Rand
	app      string
	networks []string
	services []*chaosService
	dead     map[string]bool
	cut      map[string]bool
	drained  map[string]bool
}

// chaosService is the desired state of one service.
type chaosService struct {
	name     string
	network  string
	replicas int // negative: it is removed
	port     int // zero: it publishes none
	greeting string
	dnsrr    bool
}

// TestNetworkChaos changes twenty services and their nodes at random for SKEP_CHAOS_TIME. After healing all faults, it
// checks every name, virtual IP and published port on every node, and that every node's kernel state matches its plan.
// SKEP_SEED replays the same changes.
func TestNetworkChaos(t *testing.T) {
	t.Parallel()
	length, err := time.ParseDuration(envOr("SKEP_CHAOS_TIME", "1m"))
	if err != nil {
		t.Fatal(err)
	}
	luck := seed.For(t)
	t.Logf("SKEP_CHAOS_TIME=%s go test ./e2e/faults -run TestNetworkChaos", length)
	c := &chaos{
		Swarm: harness.NewSwarm(t, 3, 2), t: t, r: rand.New(rand.NewPCG(luck, luck)), app: harness.TestApp(t),
		networks: []string{"n0", "n1", "n2", "n3"},
		dead:     map[string]bool{}, cut: map[string]bool{}, drained: map[string]bool{},
	}
	c.LoadImages(t)
	m := c.ByRole("manager")[0]
	for _, n := range c.networks {
		c.Docker(t, m, "network", "create", "-d", "overlay", n)
	}
	probe := []string{"service", "create", "--name", "probe", "--mode", "global"}
	for _, n := range c.networks {
		probe = append(probe, "--network", n)
	}
	c.Docker(t, m, append(probe, testimage.V1)...)
	for i := range chaosServices {
		s := &chaosService{name: fmt.Sprint("s", i), network: c.networks[i%len(c.networks)], replicas: -1, dnsrr: i%7 == 6}
		c.services = append(c.services, s)
		c.create(s)
	}
	for begin := time.Now(); time.Since(begin) < length && !t.Failed(); {
		c.step()
	}
	c.heal()
	c.verify()
}

func envOr(name, otherwise string) string {
	if v := os.Getenv(name); v != "" {
		return v
	}
	return otherwise
}

// manager returns a manager whose daemon runs and that reaches the others.
func (c *chaos) manager() string {
	var up []string
	for _, n := range c.ByRole("manager") {
		if !c.dead[n] && !c.cut[n] {
			up = append(up, n)
		}
	}
	return up[c.r.IntN(len(up))]
}

// change runs a docker command on some manager, and retries while there is no leader.
func (c *chaos) change(args ...string) {
	c.t.Helper()
	m := c.manager()
	c.t.Logf("%s docker %s (%s)", time.Now().Format("15:04:05.000"), strings.Join(args, " "), m)
	harness.Eventually(c.t, time.Minute, "docker "+strings.Join(args, " "), func() error {
		out, err := c.TryDocker(c.t, 20*time.Second, m, args...)
		switch {
		case err == nil:
			return nil
		case args[1] == "create" && strings.Contains(out, "already exists"), args[1] == "rm" && strings.Contains(out, "not found"):
			return nil // it succeeded, but the response was lost
		}
		return err
	})
}

func (c *chaos) create(s *chaosService) {
	s.replicas, s.greeting = 1+c.r.IntN(3), s.name+"a"
	args := []string{
		"service", "create", "-d", "--name", s.name, "--network", s.network, "--replicas", strconv.Itoa(s.replicas),
		"--env", "GREETING=" + s.greeting,
		"--restart-delay", "500ms", "--stop-grace-period", "3s",
	}
	s.port = 0
	if s.dnsrr {
		args = append(args, "--endpoint-mode", "dnsrr")
	} else if c.r.IntN(3) > 0 {
		s.port = 9500 + slices.Index(c.services, s)
		args = append(args, "--publish", fmt.Sprintf("%d:80", s.port))
	}
	c.change(append(args, testimage.V1, "serve", ":80")...)
}

// step applies one random change or fault.
func (c *chaos) step() {
	s := c.services[c.r.IntN(len(c.services))]
	switch what := c.r.IntN(20); {
	case s.replicas < 0:
		c.create(s)
	case what < 5:
		s.replicas = c.r.IntN(5)
		c.change("service", "scale", "-d", fmt.Sprintf("%s=%d", s.name, s.replicas))
	case what < 9:
		s.greeting = s.name + string(rune('a'+c.r.IntN(26)))
		c.change("service", "update", "-d", "--env-add", "GREETING="+s.greeting, "--update-monitor", "200ms",
			"--update-order", []string{"start-first", "stop-first"}[c.r.IntN(2)], "--update-parallelism", strconv.Itoa(c.r.IntN(3)), s.name)
	case what < 11 && !s.dnsrr:
		if s.port != 0 {
			c.change("service", "update", "-d", "--publish-rm", "80", s.name)
			s.port = 0
		} else {
			s.port = 9500 + slices.Index(c.services, s)
			c.change("service", "update", "-d", "--publish-add", fmt.Sprintf("%d:80", s.port), s.name)
		}
	case what < 12:
		c.change("service", "rm", s.name)
		s.replicas = -1
	case what < 13:
		c.drain()
	case what < 15:
		c.crash()
	case what < 16:
		c.cutOrHeal()
	case what < 18:
		c.killTask()
	default:
		time.Sleep(time.Duration(c.r.IntN(1500)) * time.Millisecond) // let some of it happen
	}
}

// mayLose reports whether one more node may fail: a quorum and a worker must remain.
func (c *chaos) mayLose(node string) bool {
	away := 0
	for _, n := range c.Nodes {
		if c.dead[n.Name] || c.cut[n.Name] {
			away++
		}
	}
	return away == 0 && !c.dead[node] && !c.cut[node]
}

func (c *chaos) drain() {
	n := c.Nodes[c.r.IntN(len(c.Nodes))].Name
	c.drained[n] = !c.drained[n]
	if c.drained[n] && len(c.drained) < len(c.Nodes)-1 {
		c.change("node", "update", "--availability", "drain", n)
		return
	}
	delete(c.drained, n)
	c.change("node", "update", "--availability", "active", n)
}

// crash kills a daemon or a whole node, or restarts those that were killed.
func (c *chaos) crash() {
	for _, n := range c.Nodes {
		if c.dead[n.Name] {
			c.say("start", n.Name)
			c.Dev(c.t, "start", n.Name)
			delete(c.dead, n.Name)
			return
		}
	}
	n := c.Nodes[c.r.IntN(len(c.Nodes))].Name
	if !c.mayLose(n) {
		return
	}
	c.dead[n] = true
	if c.r.IntN(3) == 0 {
		c.say("kill --containers", n)
		c.Dev(c.t, "kill", n, "--containers")
		return
	}
	c.say("kill", n)
	c.Dev(c.t, "kill", n)
}

func (c *chaos) cutOrHeal() {
	for _, n := range c.Nodes {
		if c.cut[n.Name] {
			c.say("heal", n.Name)
			c.Dev(c.t, "heal", n.Name)
			delete(c.cut, n.Name)
			return
		}
	}
	n := c.Nodes[c.r.IntN(len(c.Nodes))].Name
	if c.mayLose(n) {
		c.say("cut", n)
		c.Dev(c.t, "cut", n)
		c.cut[n] = true
	}
}

// killTask removes a task's container directly on its node.
func (c *chaos) killTask() {
	n := c.Nodes[c.r.IntN(len(c.Nodes))].Name
	if c.dead[n] {
		return
	}
	out, err := c.TryDocker(c.t, 20*time.Second, n, "ps", "-q", "--filter", "name=s")
	if ids := strings.Fields(out); err == nil && len(ids) > 0 {
		id := ids[c.r.IntN(len(ids))]
		c.say("docker kill "+id, n)
		_, _ = c.TryDocker(c.t, 20*time.Second, n, "kill", id) // it may be gone by now
	}
}

func (c *chaos) say(what, node string) {
	c.t.Logf("%s %s %s", time.Now().Format("15:04:05.000"), what, node)
}

// heal brings all nodes back.
func (c *chaos) heal() {
	for _, n := range c.Nodes {
		if c.dead[n.Name] {
			c.say("start", n.Name)
			c.Dev(c.t, "start", n.Name)
		}
		if c.cut[n.Name] {
			c.say("heal", n.Name)
			c.Dev(c.t, "heal", n.Name)
		}
	}
	clear(c.dead)
	clear(c.cut)
	for _, n := range c.Nodes {
		if c.drained[n.Name] {
			c.change("node", "update", "--availability", "active", n.Name)
		}
	}
	for _, n := range c.Nodes {
		for _, m := range c.ByRole("manager") {
			c.WantReady(c.t, m, n.Name)
		}
	}
}

// verify waits until every service has converged, and then checks it from every node.
func (c *chaos) verify() {
	m := c.ByRole("manager")[0]
	var names, ports []string
	for _, s := range c.services {
		if s.replicas >= 0 {
			c.WantRunning(c.t, m, s.name, s.replicas, 2*time.Minute)
		}
		names = append(names, s.name)
		ports = append(ports, strconv.Itoa(9500+slices.Index(c.services, s)))
	}
	c.WantRunning(c.t, m, "probe", len(c.Nodes), time.Minute)
	var want []string
	harness.Eventually(c.t, time.Minute, "all updates have finished", func() error {
		want = nil
		for _, s := range c.services {
			line, err := c.expect(m, s)
			if err != nil {
				return err
			}
			want = append(want, line)
		}
		return nil
	})
	for _, n := range c.Nodes {
		c.same(n.Name, "names", want, func() (string, error) {
			return c.Exec(c.t, n.Name, "probe", append([]string{"/bin/testapp", "survey"}, names...)...)
		})
		var wanted, asked []string
		for i, s := range c.services {
			at := net.JoinHostPort(n.Addr, ports[i])
			asked = append(asked, at)
			if s.port != 0 && s.replicas > 0 {
				wanted = append(wanted, at+" "+s.greeting)
			} else {
				wanted = append(wanted, at+" refused")
			}
		}
		from := c.Nodes[c.r.IntN(len(c.Nodes))].Name
		c.same(n.Name, "published ports, from "+from, wanted, func() (string, error) {
			args := append([]string{"dev", "exec", "--name", c.Name, from, "--", c.app, "survey"}, asked...)
			return harness.Try(c.t, time.Minute, harness.SkepBinary(c.t), args...)
		})
	}
	c.wantPlanned()
}

// expect returns the expected survey result of a service, or why it has not converged.
func (c *chaos) expect(m string, s *chaosService) (string, error) {
	if s.replicas < 0 {
		return s.name + " - - unknown", nil
	}
	vip, err := c.TryDocker(c.t, 20*time.Second, m, "service", "inspect", "--format",
		`{{with .UpdateStatus}}{{.State}}{{else}}none{{end}}{{range .Endpoint.VirtualIPs}} {{.NetworkID}}={{.Addr}}{{end}}`, s.name)
	if err != nil {
		return "", err
	}
	fields := strings.Fields(vip)
	if fields[0] == "updating" && s.replicas != 0 { // an update that was scaled to zero waits for a task
		return "", fmt.Errorf("%s is %s", s.name, fields[0])
	}
	network := c.Docker(c.t, m, "network", "inspect", "--format", "{{.ID}}", s.network)
	addr := ""
	for _, f := range fields[1:] {
		if text, ok := strings.CutPrefix(f, network+"="); ok {
			addr, _, _ = strings.Cut(text, "/")
		}
	}
	up, err := c.Running(c.t, m, s.name)
	if err != nil {
		return "", err
	}
	if len(up) != s.replicas {
		return "", fmt.Errorf("%s has %d tasks", s.name, len(up))
	}
	var tasks []string
	for _, one := range up {
		out, err := c.TryDocker(c.t, 20*time.Second, m, "inspect", "--type", "task", "--format",
			`{{range .NetworksAttachments}}{{.Network.ID}}={{index .Addresses 0}} {{end}}`, one.ID)
		if err != nil {
			return "", err
		}
		for f := range strings.FieldsSeq(out) {
			if text, ok := strings.CutPrefix(f, network+"="); ok {
				a, _, _ := strings.Cut(text, "/")
				tasks = append(tasks, a)
			}
		}
	}
	slices.Sort(tasks)
	inner := strings.Join(tasks, ",")
	if inner == "" {
		inner = "-"
	}
	switch {
	case s.dnsrr && s.replicas == 0:
		return s.name + " - - unknown", nil
	case s.dnsrr:
		addr = inner
	}
	greeting := s.greeting
	if s.replicas == 0 {
		greeting = "refused"
	}
	return fmt.Sprint(s.name, " ", addr, " ", inner, " ", greeting), nil
}

// same waits until a survey returns the expected result.
func (c *chaos) same(node, what string, want []string, survey func() (string, error)) {
	c.t.Helper()
	begin := time.Now()
	for {
		out, err := survey()
		got := strings.Split(strings.TrimSpace(out), "\n")
		if err == nil && slices.Equal(got, want) {
			return
		}
		if time.Since(begin) < 20*time.Second {
			time.Sleep(500 * time.Millisecond)
			continue
		}
		if err != nil || len(got) != len(want) {
			c.t.Errorf("%s, %s: %v\n%s", node, what, err, out)
			return
		}
		for i := range want {
			if got[i] != want[i] {
				c.t.Errorf("%s, %s: %q, want %q", node, what, got[i], want[i])
			}
		}
		return
	}
}

// wantPlanned checks that no node needs a repair or has missed an update.
func (c *chaos) wantPlanned() {
	m := c.Node(c.t, c.ByRole("manager")[0])
	out, err := harness.Try(c.t, time.Minute, harness.SkepBinary(c.t), "-H", "unix://"+m.Socket, "net", "check")
	if err != nil || strings.Count(out, ": correct") != len(c.Nodes) {
		c.t.Errorf("skep net check: %v\n%s", err, out)
	}
}
