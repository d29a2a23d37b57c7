package workloads

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// automatedShop adds the labels to examples/shop. Its report stores each run as a row of another table.
const automatedShop = `
services:
  web:
    deploy:
      update_config: {delay: 3s}
      rollback_config: {delay: 3s}
      labels:
        skep.ready: "http://:8000/health"
        skep.scale: "2..4, cpus=${CPUS:-4}"
        skep.canary: "1"
        skep.min-ready: "2"
        skep.apart: db
  db:
    deploy:
      placement: {constraints: [node.hostname==m1]}
  report:
    image: ${POSTGRES_IMAGE}
    command: [sh, -ec, 'PGPASSWORD="$$(cat /run/secrets/shop_admin_password)" exec psql -c "CREATE TABLE IF NOT EXISTS runs (at timestamptz DEFAULT now()); INSERT INTO runs DEFAULT VALUES"']
    environment: {PGHOST: db, PGUSER: postgres, PGDATABASE: shop}
    secrets: [shop_admin_password]
    depends_on:
      db: {condition: service_healthy}
    deploy:
      mode: replicated-job
      replicas: 0
      labels: {skep.schedule: "*/10 * * * * *"}
`

// shop is examples/shop under load.
type shop struct {
	*routedSwarm

	project       *harness.Project
	release, cpus string // the variables of the next deployment
	orders        atomic.Int64
}

// TestShopTogether combines the features on examples/shop while clients place orders: autoscaling during a canary, a drain
// during an update, and a schedule during a rollback, with an unchanged redeployment during each. No request and no commit
// is lost, and no task changes without cause.
func TestShopTogether(t *testing.T) {
	harness.SkipUnlessFull(t)
	s := &shop{routedSwarm: newRoutedSwarm(t, 3, 1, "w1")}
	s.setUp(t)
	db := s.taskIDs(t, "shop_db", 1)
	ctx, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop()
	for range 4 {
		clients.Go(func() { s.placeOrders(ctx, t) })
	}
	for _, step := range []struct {
		name string
		run  func(*testing.T)
	}{{"autoscaling during a canary", s.scaleInCanary}, {"drain during an update", s.drainInUpdate}, {"schedule during a rollback", s.scheduleInRollback}} {
		if !t.Run(step.name, step.run) {
			t.Log(s.project.Skep(t, "", "explain", "shop_web"))
			t.FailNow()
		}
	}
	stop()
	clients.Wait()
	t.Logf("%d orders", s.orders.Load())
	if stored := s.query(t, "SELECT count(*) FROM orders"); stored != fmt.Sprint(s.orders.Load()) || s.orders.Load() < 500 {
		t.Errorf("%d orders were confirmed, and %s are stored", s.orders.Load(), stored)
	}
	if now := s.taskIDs(t, "shop_db", 1); !slices.Equal(db, now) {
		t.Errorf("the database's task %s became %s", db, now)
	}
	s.WantProblem(t, "m1", time.Minute)
}

func (s *shop) setUp(t *testing.T) {
	s.project = s.NewProject(t, "shop", "")
	images := strings.TrimSpace(harness.Run(t, "../../tools/shop-images.sh"))
	harness.Run(t, "sh", "-ec", `cp ../../examples/shop/* "$1"; cp "$2/images.env" "$1/.env"`, "sh", s.project.Dir, images)
	s.project.Write(t, "automated.yaml", automatedShop)
	for _, n := range s.Nodes {
		s.Docker(t, n.Name, "load", "-i", filepath.Join(images, "images.tar"))
	}
	for _, secret := range []string{"shop_admin_password", "shop_db_password"} {
		s.Pipe(t, "m1", "password\n", "secret", "create", secret, "-")
	}
	s.release, s.cpus = "1", "4"
	s.deploy(t, "--wait --timeout 4m")
	s.wantCertificate(t, "shop.localhost")
}

func (s *shop) deploy(t *testing.T, flags string, want ...string) {
	t.Helper()
	t.Setenv("RELEASE", s.release)
	t.Setenv("CPUS", s.cpus)
	s.project.Must(t, "", "deploy --resolve-image never "+flags+" compose.yaml automated.yaml", want...)
}

// redeploy sends the unchanged services again, as each of the two deploy commands does.
func (s *shop) redeploy(t *testing.T) {
	t.Helper()
	version := func() string {
		return s.Docker(t, "m1", "service", "inspect", "--format", "{{.UpdateStatus.StartedAt}} {{json .PreviousSpec}}", "shop_web")
	}
	before := version()
	s.deploy(t, "-d")
	for _, service := range []string{"shop_web", "shop_report", "shop_db"} { // Docker's client does not read the shop's depends_on
		s.Docker(t, "m1", "service", "update", "--detach", service)
	}
	if now := version(); now != before {
		t.Errorf("a redeployment changed the update from\n%s\nto\n%s", before, now)
	}
}

// query returns the result of an SQL statement.
func (s *shop) query(t *testing.T, sql string) string {
	t.Helper()
	out, err := s.Skep(t, "m1", "exec", "shop_db", "psql", "-U", "postgres", "-d", "shop", "-Atc", sql)
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(out)
}

// placeOrders sends POST requests, which neither client nor router repeats, until ctx ends or one fails.
func (s *shop) placeOrders(ctx context.Context, t *testing.T) {
	client := &http.Client{Transport: s.transport, Timeout: 30 * time.Second}
	for ; ctx.Err() == nil; time.Sleep(30 * time.Millisecond) {
		resp, err := client.Post("https://shop.localhost/orders", "text/plain", strings.NewReader("honey"))
		if err != nil {
			t.Errorf("%s: an order: %v", time.Now().Format(harness.TimeFormat), err)
			return
		}
		body, err := io.ReadAll(resp.Body)
		if resp.Body.Close(); err != nil || resp.StatusCode != http.StatusCreated {
			t.Errorf("%s: an order: %s, %s, %v", time.Now().Format(harness.TimeFormat), resp.Status, body, err)
			return
		}
		s.orders.Add(1)
	}
}

// wantReleases waits until the running tasks of web have these releases, and returns the number of tasks that it ever had.
func (s *shop) wantReleases(t *testing.T, want string) (created int) {
	t.Helper()
	harness.Eventually(t, 3*time.Minute, "the releases are "+want, func() error {
		ids := strings.Fields(s.Docker(t, "m1", "service", "ps", "-q", "shop_web"))
		out, err := s.TryDocker(t, time.Minute, "m1", append([]string{
			"inspect", "--format", `{{if eq .Status.State "running"}}{{.Spec.ContainerSpec.Env}}{{end}}`,
		}, ids...)...)
		releases := strings.Fields(strings.NewReplacer("[RELEASE=", "", "]", "").Replace(out))
		slices.Sort(releases)
		created = len(ids)
		if err != nil || strings.Join(releases, " ") != want {
			return harness.Unexpected(fmt.Sprint(releases), err)
		}
		return nil
	})
	return created
}

func (s *shop) scaleInCanary(t *testing.T) {
	old := s.taskIDs(t, "shop_web", 2)
	s.release, s.cpus = "2", "0.005"
	s.deploy(t, "--wait", "waiting for promotion")
	s.redeploy(t)
	s.wantReleases(t, "1 1 1 1 2") // the new replicas have the old release
	s.redeploy(t)
	now := s.taskIDs(t, "shop_web", 5)
	if created := s.wantReleases(t, "1 1 1 1 2"); created != 5 || !slices.Contains(now, old[0]) || !slices.Contains(now, old[1]) {
		t.Errorf("%d tasks were created; the first were %s, and %s run", created, old, now)
	}
}

func (s *shop) drainInUpdate(t *testing.T) {
	var node string // of the task that the update would reach last
	for _, task := range s.WantRunning(t, "m1", "shop_web", 5, time.Minute) {
		if task.Name == "shop_web.4" {
			node = task.Node
		}
	}
	s.project.Must(t, "", "promote --detach shop_web")
	s.project.Must(t, "", "drain --detach "+node)
	s.redeploy(t)
	s.project.Must(t, "", "drain "+node, "is empty")
	// Each old task is replaced once. The canary, and the first new task, may have been on the drained node.
	if created := s.wantReleases(t, "2 2 2 2"); created < 8 || created > 10 {
		t.Errorf("%d tasks were created", created)
	}
	if nodes := s.nodesOf(t, "shop_web", 4); slices.Contains(nodes, node) || slices.Contains(nodes, "m1") {
		t.Errorf("web runs on %s, although %s is drained and the database is on m1", nodes, node)
	}
	s.deploy(t, "--wait", "converged")
	s.Docker(t, "m1", "node", "update", "--availability", "active", node)
}

func (s *shop) scheduleInRollback(t *testing.T) {
	before, begin := s.wantReleases(t, "2 2 2 2"), s.query(t, "SELECT now()")
	s.release, s.cpus = "1", "4"
	s.project.Must(t, "", "rollback --detach shop_web")
	s.redeploy(t)
	leader, err := s.Leader(t, "m1")
	if err != nil {
		t.Fatal(err)
	}
	s.Dev(t, "kill", leader)
	s.Dev(t, "start", leader)
	s.WantManagers(t, 3, s.ByRole("manager"))
	if created := s.wantReleases(t, "1 1 1 1"); created != before+4 {
		t.Errorf("the rollback of 4 tasks created %d", created-before)
	}
	// A run may begin late, but no more begin than were due.
	got := s.query(t, "SELECT count(*) > 0, count(*) <= 2 + extract(epoch FROM now() - '"+begin+"') / 10 FROM runs WHERE at > '"+begin+"'")
	if got != "t|t" {
		t.Errorf("the runs since %s are at\n%s", begin, s.query(t, "SELECT at FROM runs"))
	}
}
