package cli

import (
	"crypto/rand"
	"math"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
	"github.com/skep-dev/skep/internal/sim/slowlink"
)

// laptop is an operator of the stack ten, who reaches the manager over a slow link.
type laptop struct {
	*harness.Operator
	*slowlink.Link
}

func newLaptop(t *testing.T, s *harness.Swarm) laptop {
	host, manager := s.NewExternalHost(t), s.Node(t, "m1")
	l := laptop{s.NewOperator(t, host, "ten"), &slowlink.Link{RTT: 100 * time.Millisecond, BitsPerSecond: 20e6}}
	harness.Run(t, "nsenter", "--net="+host.NetNS, "sh", "-c", `ip link set lo up && ip addr add "$0/32" dev lo`, manager.Addr)
	var listener net.Listener
	addr := manager.Addr + ":2376"
	if err := harness.InNetNS(host.NetNS, func() (err error) { listener, err = net.Listen("tcp", addr); return err }); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	go l.Serve(listener, func() (conn net.Conn, err error) {
		err = harness.InNetNS(harness.NetNS(manager.PID), func() (err error) { conn, err = net.Dial("tcp", addr); return err })
		return conn, err
	})
	return l
}

func (l laptop) command(t *testing.T, line string) *exec.Cmd {
	cmd := l.Command(t.Context(), strings.Fields(line)...)
	cmd.Env = append(os.Environ(), "IMAGE="+testimage.V1, "COMPOSE_FILE=testdata/ten.yaml")
	return cmd
}

// run runs a command that must succeed, print a text, and use one connection.
func (l laptop) run(t *testing.T, line, want string) slowlink.Usage {
	t.Helper()
	var out []byte
	var err error
	usage := l.Measure(func() { out, err = l.command(t, line).CombinedOutput() })
	if err != nil || !strings.Contains(string(out), want) || usage.Connections != 1 {
		t.Fatalf("skep %s: %v, with %d connections; want %q in\n%s", line, err, usage.Connections, want, out)
	}
	return usage
}

// TestLaptop checks what commands cost a restricted user who is far from the swarm.
func TestLaptop(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 0)
	s.LoadImages(t)
	l := newLaptop(t, s)
	l.run(t, "deploy --wait", "ten_app10: 1/1 running (converged)")
	t.Run("round trips", func(t *testing.T) { testRoundTrips(t, l) })
	t.Run("changed files", func(t *testing.T) { testChangedFiles(t, s, l) })
}

func testRoundTrips(t *testing.T, l laptop) {
	const tlsHandshake = 1
	for _, c := range []struct {
		line, prints string
		most         int
	}{
		{"deploy --wait", "unchanged service ten_web", 8},
		{"deploy --plan", "objects unchanged", 5},
		{"exec ten_web cat /settings", "level = 1", 6},
		{"ps ten", "ten_db.1", 3},
		{"history ten", "ten-operator", 3},
		{"volume ls", "ten_data", 3},
		{"ls", "ten_db", 3},
		{"status", "ten_db", 3},
		{"logs --tail 10 ten", "", 3},
	} {
		// A busy host spreads concurrent requests out, so that they seem to follow each other.
		least := math.MaxInt
		for attempt := 0; attempt < 10 && least > c.most; attempt++ {
			least = min(least, l.run(t, c.line, c.prints).RoundTrips-tlsHandshake)
		}
		if t.Logf("skep %s: %d round trips", c.line, least); least > c.most {
			t.Errorf("want at most %d", c.most)
		}
	}
	if out, err := l.command(t, "deploy --wait").CombinedOutput(); err != nil || strings.Contains(string(out), "staying up") {
		t.Errorf("an unchanged deployment waits for tasks that have stayed up: %v\n%s", err, out)
	}
}

func testChangedFiles(t *testing.T, s *harness.Swarm, l laptop) {
	const size = 1 << 20
	p := s.NewProject(t, "ten", "x-app: &app {build: ., deploy: {update_config: {monitor: 100ms}}}\nservices: {one: *app, two: *app}\n")
	large := make([]byte, size)
	rand.Read(large)
	p.Write(t, "Dockerfile", "FROM "+testimage.V1+"\nCOPY large release /\n")
	p.Write(t, "large", string(large))
	p.Must(t, "", "allow builds --stack ten")
	release := func(text string, copies int64) {
		t.Helper()
		p.Write(t, "release", text)
		if sent := l.run(t, "deploy --wait --name ten "+filepath.Join(p.Dir, "compose.yaml"), "converged").Sent; sent/size != copies {
			t.Errorf("%s: %d bytes were sent, want %d copies of the large file", text, sent, copies)
		}
		p.WantFiles(t, "two", text+string(large), "/release", "/large")
	}
	release("the first release", 1)
	release("one changed file", 0)
	damaged := harness.Run(t, "find", s.Node(t, "m1").Dir, "-path", "*/contexts/*", "-type", "f", "-print", "-exec", "truncate", "-s", "1", "{}", "+")
	if damaged == "" {
		t.Fatal("the node has kept no file")
	}
	release("after a power loss", 1)
}
