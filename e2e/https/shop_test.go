package https

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-dev/skep/e2e/harness"
)

// quickReleases replaces both replicas of the shop at once. Its PostgreSQL stays on a node that is not drained.
const quickReleases = `
services:
  web:
    deploy:
      placement: {constraints: [node.hostname!=m1]}
      update_config: {parallelism: 2, monitor: 1ms}
  db:
    deploy:
      placement: {constraints: [node.hostname==m1]}
  migrate:
    deploy:
      placement: {constraints: [node.hostname==m1]}
`

// TestHundredReleases releases examples/shop 100 times while clients place orders at every node, over HTTP/1.1 and HTTP/2.
// In between, a node is drained, every daemon and router is replaced by another build, and the leader is killed. No request
// is lost, every order is stored once, and the websockets of another service stay open.
func TestHundredReleases(t *testing.T) {
	harness.SkipUnlessFull(t)
	programs := t.TempDir() // outlives the swarm
	s := harness.NewSwarm(t, 3, 1)
	s.LoadImages(t)
	lan, roots, p := s.NewExternalHost(t), s.EnableHTTPS(t, "m1"), s.NewProject(t, "shop", "")
	images := strings.TrimSpace(harness.Run(t, "../../tools/shop-images.sh"))
	harness.Run(t, "sh", "-ec", `cp ../../examples/shop/* "$1"; cp "$2/images.env" "$1/.env"`, "sh", p.Dir, images)
	p.Write(t, "quick.yaml", quickReleases)
	for _, n := range s.Nodes {
		s.Docker(t, n.Name, "load", "-i", filepath.Join(images, "images.tar"))
	}
	for _, secret := range []string{"shop_admin_password", "shop_db_password"} {
		s.Pipe(t, "m1", "password\n", "secret", "create", secret, "-")
	}
	release := func(n int) {
		t.Setenv("RELEASE", strconv.Itoa(n))
		p.Must(t, "", harness.DeployAndWait+" --timeout 4m compose.yaml quick.yaml", "route https://shop.localhost")
	}
	release(0)
	s.Docker(t, "m1", "network", "create", "-d", "overlay", "chat")
	s.CreateService(t, "m1", "chat", []string{"--quiet", "--network", "chat", "--label", "skep.https=chat.test", "--constraint", "node.hostname==m1"}, "site")

	ctx, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	var orders, echoes atomic.Int64
	defer clients.Wait()
	defer stop()
	for _, n := range s.Nodes {
		for _, http2 := range []bool{false, true} {
			transport := harness.RouterTransport(lan.NetNS, roots, func() string { return n.Addr })
			transport.ForceAttemptHTTP2 = http2
			clients.Go(func() { placeOrders(ctx, t, transport, n.Name, &orders) })
		}
		clients.Go(func() {
			chat(ctx, t, harness.RouterTransport(lan.NetNS, roots, func() string { return n.Addr }), n.Name, &echoes)
		})
	}
	begin := time.Now()
	for n := 1; n <= 100 && !t.Failed(); n++ {
		release(n)
		switch n {
		case 20:
			tasks := s.WantRunning(t, "m1", "shop_web", 2, time.Minute)
			s.Docker(t, "m1", "node", "update", "--availability", "drain", tasks[0].Node)
			s.WantRunning(t, "m1", "shop_web", 2, time.Minute)
		case 50:
			replaceDaemons(t, s, programs)
		case 75:
			killLeader(t, s)
		}
	}
	stop()
	clients.Wait()
	t.Logf("%d orders and %d websocket messages in %v", orders.Load(), echoes.Load(), time.Since(begin).Round(time.Second))
	stored, err := s.Skep(t, "m1", "exec", "shop_db", "psql", "-U", "postgres", "-d", "shop", "-Atc", "SELECT count(*) FROM orders")
	if err != nil || strings.TrimSpace(stored) != fmt.Sprint(orders.Load()) || orders.Load() < 1000 {
		t.Errorf("%d orders were confirmed, and %s are stored: %v", orders.Load(), stored, err)
	}
	s.WantProblem(t, "m1", time.Minute)
}

// placeOrders sends POST requests, which neither client nor router repeats, until ctx ends or one fails.
func placeOrders(ctx context.Context, t *testing.T, transport *http.Transport, node string, confirmed *atomic.Int64) {
	defer transport.CloseIdleConnections()
	client := &http.Client{Transport: transport, Timeout: 30 * time.Second}
	for ; ctx.Err() == nil; time.Sleep(50 * time.Millisecond) {
		resp, err := client.Post("https://shop.localhost/orders", "text/plain", strings.NewReader("honey"))
		if err != nil {
			t.Errorf("%s: an order at %s: %v", time.Now().Format(harness.TimeFormat), node, err)
			return
		}
		body, err := io.ReadAll(resp.Body)
		if resp.Body.Close(); err != nil || resp.StatusCode != http.StatusCreated {
			t.Errorf("%s: an order at %s over %s: %s, %s, %v", time.Now().Format(harness.TimeFormat), node, resp.Proto, resp.Status, body, err)
			return
		}
		confirmed.Add(1)
	}
}

// chat keeps one upgraded connection busy until ctx ends.
func chat(ctx context.Context, t *testing.T, transport *http.Transport, node string, echoes *atomic.Int64) {
	req, _ := http.NewRequest(http.MethodGet, "https://chat.test/", nil)
	req.Header.Set("Connection", "Upgrade")
	req.Header.Set("Upgrade", "websocket")
	resp, err := transport.RoundTrip(req)
	if err != nil || resp.StatusCode != http.StatusSwitchingProtocols {
		t.Errorf("the websocket at %s: %v, %v", node, resp, err)
		return
	}
	defer resp.Body.Close()
	for conn := resp.Body.(io.ReadWriter); ctx.Err() == nil; time.Sleep(500 * time.Millisecond) {
		_, _ = io.WriteString(conn, "ping") // the read fails too
		if _, err := io.ReadFull(conn, make([]byte, 4)); err != nil {
			t.Errorf("%s: the websocket at %s: %v", time.Now().Format(harness.TimeFormat), node, err)
			return
		}
		echoes.Add(1)
	}
}

// replaceDaemons restarts each daemon from a copy of the programs in dir, as a package upgrade does.
func replaceDaemons(t *testing.T, s *harness.Swarm, dir string) {
	t.Helper()
	harness.Run(t, "sh", "-ec", `cd "$(dirname "$1")"; cp skep skep-* containerd-shim-* "$2"; echo >>"$2/skep-router"`, "sh", harness.SkepBinary(t), dir)
	for _, n := range s.Nodes {
		if err := unix.Kill(n.PID, unix.SIGTERM); err != nil {
			t.Fatal(err)
		}
		harness.Eventually(t, time.Minute, "the daemon of "+n.Name+" is replaced", func() error {
			if unix.Kill(n.PID, 0) == nil {
				return errors.New("it runs")
			}
			return nil
		})
		harness.Run(t, filepath.Join(dir, "skep"), "dev", "start", "--name", s.Name, n.Name)
		s.WantManagers(t, 3, s.ByRole("manager"))
		harness.Eventually(t, time.Minute, "the router of "+n.Name+" is replaced", func() error {
			return harness.Contains(s.DaemonLog(t, n.Name), "replaced skep-router")
		})
	}
	s.Refresh(t)
}

func killLeader(t *testing.T, s *harness.Swarm) {
	t.Helper()
	leader, err := s.Leader(t, "m1")
	if err != nil {
		t.Fatal(err)
	}
	s.Dev(t, "kill", leader)
	s.Dev(t, "start", leader)
	s.WantManagers(t, 3, s.ByRole("manager"))
}
