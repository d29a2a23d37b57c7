package storage

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	docker "github.com/moby/moby/client"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/e2e/harness"
)

// movingShop lets the database of examples/shop move between the workers.
const movingShop = `
services:
  web:
    deploy:
      placement: {constraints: [node.role == manager]}
  db:
    deploy:
      labels: {skep.move: "true"}
      placement: {constraints: [node.role == worker]}
`

// drainedShop is examples/shop under orders.
type drainedShop struct {
	*harness.Swarm

	transport *http.Transport
	mu        sync.Mutex
	confirmed []string // the items of the confirmed orders
}

// TestDrainShopUnderFaults drains the node of the shop's database under orders, and kills the source, the target and the
// leader at each step of the move in turn. Every confirmed order is stored afterwards.
func TestDrainShopUnderFaults(t *testing.T) {
	harness.SkipUnlessFull(t)
	s := &drainedShop{Swarm: harness.NewSwarm(t, 3, 2)}
	s.setUp(t)
	ctx, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop()
	for i := range 2 {
		clients.Go(func() { s.placeOrders(ctx, i) })
	}
	s.drain(t, skepv1.VolumeTransfer_DONE, "")
	for step := skepv1.VolumeTransfer_COPYING; step <= skepv1.VolumeTransfer_DONE; step++ {
		for _, victim := range []string{"source", "target", "leader"} {
			if !t.Run(fmt.Sprintf("%s at %s", victim, step), func(t *testing.T) { s.drain(t, step, victim) }) {
				t.Log(s.Skep(t, "m1", "explain", "shop_db"))
				t.FailNow()
			}
		}
	}
	t.Logf("%d orders were confirmed", len(s.orders()))
}

func (s *drainedShop) setUp(t *testing.T) {
	host, addr := s.NewExternalHost(t), s.Node(t, "m1").Addr
	s.transport = harness.RouterTransport(host.NetNS, s.EnableHTTPS(t, "m1"), func() string { return addr })
	t.Cleanup(s.transport.CloseIdleConnections)
	project, images := s.NewProject(t, "shop", ""), strings.TrimSpace(harness.Run(t, "../../tools/shop-images.sh"))
	harness.Run(t, "sh", "-ec", `cp ../../examples/shop/* "$1"; cp "$2/images.env" "$1/.env"`, "sh", project.Dir, images)
	project.Write(t, "moving.yaml", movingShop)
	s.Docker(t, "m1", "load", "-i", filepath.Join(images, "images.tar")) // the target of a move has to fetch its image
	for _, secret := range []string{"shop_admin_password", "shop_db_password"} {
		s.Pipe(t, "m1", "password\n", "secret", "create", secret, "-")
	}
	project.Must(t, "", harness.DeployAndWait+" --timeout 5m compose.yaml moving.yaml")
}

// placeOrders sends orders with distinct items until ctx ends. They fail while the database is stopped.
func (s *drainedShop) placeOrders(ctx context.Context, id int) {
	shop := &http.Client{Transport: s.transport, Timeout: 10 * time.Second}
	for n := 0; ctx.Err() == nil; n++ {
		item := fmt.Sprintf("item-%d-%d", id, n)
		if resp, err := shop.Post("https://shop.localhost/orders", "text/plain", strings.NewReader(item)); err == nil {
			_, _ = io.Copy(io.Discard, resp.Body)
			if resp.Body.Close(); resp.StatusCode == http.StatusCreated {
				s.mu.Lock()
				s.confirmed = append(s.confirmed, item)
				s.mu.Unlock()
			}
		}
		time.Sleep(30 * time.Millisecond)
	}
}

func (s *drainedShop) orders() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.confirmed)
}

func (s *drainedShop) wantOrders(t *testing.T) {
	t.Helper()
	before := len(s.orders())
	harness.Eventually(t, 3*time.Minute, "orders are confirmed", func() error {
		if n := len(s.orders()) - before; n < 10 {
			return fmt.Errorf("only %d are", n)
		}
		return nil
	})
}

// drain drains the database's node, and kills a daemon as soon as the move has reached a step. victim may be "".
func (s *drainedShop) drain(t *testing.T, step skepv1.VolumeTransfer_Step, victim string) {
	s.wantOrders(t)
	source := s.WantRunning(t, "m1", "shop_db", 1, time.Minute)[0].Node
	leader, err := s.Leader(t, "m1")
	if err != nil {
		t.Fatal(err)
	}
	target := map[string]string{"w1": "w2", "w2": "w1"}[source]
	began := time.Now()
	s.Docker(t, "m1", "node", "update", "--availability", "drain", source)
	if node := map[string]string{"source": source, "target": target, "leader": leader}[victim]; node != "" {
		pid := s.Node(t, node).PID
		reached := s.awaitStep(t, leader, began, step)
		if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil { // sooner than `skep dev kill`
			t.Fatal(err)
		}
		t.Logf("killed %s at the step %s", node, reached)
		s.Dev(t, "kill", node)
		time.Sleep(3 * time.Second)
		s.Dev(t, "start", node)
		s.Refresh(t)
	}
	harness.Eventually(t, 5*time.Minute, "the node is empty", func() error {
		_, err := s.Skep(t, "m1", "drain", "--timeout", "1m", source)
		return err
	})
	s.DockerAfterElection(t, "m1", "node", "update", "--availability", "active", source)
	s.wantOrders(t)
	confirmed := s.orders()
	out, err := s.Skep(t, "m1", "exec", "shop_db", "psql", "-U", "postgres", "-d", "shop", "-Atc", "SELECT item FROM orders")
	stored := slices.Sorted(strings.FieldsSeq(out))
	lost := slices.DeleteFunc(confirmed, func(item string) bool {
		_, found := slices.BinarySearch(stored, item)
		return found
	})
	if now := s.WantRunning(t, "m1", "shop_db", 1, time.Minute)[0].Node; err != nil || len(lost) > 0 || now != target {
		t.Fatalf("the database is on %s, and has lost %d confirmed orders: %v", now, len(lost), err)
	}
	s.WantProblem(t, "m1", 2*time.Minute)
}

// awaitStep returns the step of a move that began after a time, once it is at least the wanted one.
func (s *drainedShop) awaitStep(t *testing.T, manager string, after time.Time, want skepv1.VolumeTransfer_Step) skepv1.VolumeTransfer_Step {
	t.Helper()
	daemon, err := docker.New(docker.WithHost("unix://" + s.Node(t, manager).Socket))
	if err != nil {
		t.Fatal(err)
	}
	defer daemon.Close()
	for api := client.New(daemon); time.Since(after) < 2*time.Minute; time.Sleep(time.Millisecond) {
		list, _ := api.ListTransfers(t.Context()) // empty after an error
		for _, move := range list.GetTransfers() {
			if move.GetStartedAt().AsTime().After(after) && move.GetStep() >= want && move.GetStep() <= skepv1.VolumeTransfer_DONE {
				return move.GetStep()
			}
		}
	}
	t.Fatalf("no move has reached the step %s", want)
	return want
}
