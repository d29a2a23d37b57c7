package failover

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// How long a client may be unable to commit.
const (
	failoverLimit   = time.Minute
	unaffectedLimit = 10 * time.Second // allows for a busy host, and is shorter than any failover
)

// TestPostgresFailures cuts off and kills each node of examples/postgres-ha under a writing client.
func TestPostgresFailures(t *testing.T) {
	harness.SkipUnlessFull(t)
	c := newCluster(t)
	for _, test := range []struct {
		name, role string
		fault      fault
		limit      time.Duration
	}{
		{"CutPrimary", "primary", cut, failoverLimit},
		{"KillPrimary", "primary", kill, failoverLimit},
		{"CutSecondary", "secondary", cut, failoverLimit},
		{"KillSecondary", "secondary", kill, failoverLimit},
		{"CutMonitor", "monitor", cut, unaffectedLimit},
		{"KillMonitor", "monitor", kill, unaffectedLimit},
	} {
		c.step(t, test.name, test.limit, func(t *testing.T) { c.testFailure(t, test.role, test.fault) })
	}
}

func (c *cluster) testFailure(t *testing.T, role string, inject fault) {
	t.Helper()
	primary, node := c.member(t, "primary"), c.nodeOf(t, c.member(t, role))
	manager := otherManager(c.Swarm, node)
	wantSuccesses(t, c.probes[primary].successes)

	repair := inject(t, c.Swarm, node)
	if role == "monitor" {
		c.WantProblem(t, manager, time.Minute, "commits succeed, but the monitor does not respond")
		time.Sleep(25 * time.Second) // an isolated primary stops itself after 20 s, and this one must not
	} else {
		c.WantProblem(t, manager, time.Minute, "no server accepts commits")
		wantSuccesses(t, c.client.successes)
		c.WantProblem(t, manager, 30*time.Second, "commits succeed, but no secondary can take over")
	}
	c.WantProblem(t, manager, time.Minute, node, "down")

	repair()
	c.wantHealthy(t)
	if failedOver := c.member(t, "primary") != primary; failedOver != (role == "primary") {
		t.Errorf("after the loss of the %s, failed over = %t", role, failedOver)
	}
}

// TestPostgresOperations follows the README of examples/postgres-ha under a writing client.
func TestPostgresOperations(t *testing.T) {
	harness.SkipUnlessFull(t)
	c := newCluster(t)
	c.step(t, "Release", failoverLimit, func(t *testing.T) {
		c.Follow(t, "Releasing")
		c.Sh(t, "for s in pg_db1 pg_db2; do skep exec $s psql -Atc 'SHOW log_min_duration_statement' | grep -x 1s; done")
	})
	c.step(t, "Rotation", failoverLimit, c.testRotation)
	c.step(t, "WebAppAndSwitchover", failoverLimit, c.testWebApp)
	t.Run("Restore", func(t *testing.T) { // not a step, because it discards commits
		c.query(t, "CREATE TABLE orders AS SELECT generate_series(1, 1000)")
		c.Follow(t, "Backing up")
		c.query(t, "TRUNCATE orders")
		c.Follow(t, "Restoring")
		c.wantHealthy(t)
		c.Sh(t, "for s in pg_db1 pg_db2; do skep exec $s psql app -Atc 'SELECT count(*) FROM orders' | grep -x 1000; done")
	})
}

func (c *cluster) testRotation(t *testing.T) {
	former := strings.Fields(c.Sh(t, "skep exec pg_db1 cat /run/secrets/admin_password /run/secrets/cluster_password"))
	c.Follow(t, "Rotating the passwords")
	c.wantHealthy(t)
	for login, refusal := range map[string]string{
		"user=postgres password=" + former[0]:                         "password authentication failed",
		"user=pgautofailover_replicator password=" + former[1]:        "password authentication failed",
		"user=autoctl_node host=monitor password=" + former[1]:        "password authentication failed",
		"user=pgautofailover_monitor password=pgautofailover_monitor": "rejects connection",
	} {
		out, err := c.Skep(t, "m1", "exec", "client", "psql", "service=primary "+login, "-c", "SELECT 1")
		if !strings.Contains(out, refusal) {
			t.Errorf("%s must be refused: %v", login, harness.Unexpected(out, err))
		}
	}
}

func (c *cluster) testWebApp(t *testing.T) {
	const site = "https://webapp.localhost/"
	app := c.NewWebApp(t)
	upload := func() {
		if _, err := harness.Body(app.Client(t).Post(site+"uploads", "image/png", strings.NewReader("a photo"))); err != nil {
			t.Fatal(err)
		}
	}
	c.Replacer = strings.NewReplacer("../webapp", app.Dir)
	c.Follow(t, "Connecting an application")
	app.WantPage(t, site, `"uploads":0`)
	upload()

	secondary := c.member(t, "secondary")
	c.Follow(t, "Switching the primary")
	if primary := c.member(t, "primary"); primary != secondary {
		t.Errorf("%s is still the primary", primary)
	}
	app.WantPage(t, site, `"uploads":1`)
	upload()
	app.WantPage(t, site, `"uploads":2`, `"processed":2`)
}
