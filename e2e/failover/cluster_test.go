package failover

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// cluster is examples/postgres-ha on three managers.
type cluster struct {
	*harness.Example

	client *writer            // on the worker w1, connected as the README describes
	probes map[string]*writer // on the Unix socket of each server, so that they reach one that is cut off
}

// newCluster deploys the example, and starts the writers.
func newCluster(t *testing.T) *cluster {
	t.Helper()
	c := &cluster{Example: harness.NewSwarm(t, 3, 1).NewExample(t, "postgres-ha"), probes: map[string]*writer{}}
	importDebian(t, c.Swarm)
	c.Sh(t, "skep volume target add nas '"+t.TempDir()+"' -o recovery.key")
	c.Follow(t, "Deploying")
	c.query(t, "CREATE TABLE commits (id uuid); CREATE ROLE client LOGIN PASSWORD 'test'; GRANT ALL ON commits TO client")
	c.Sh(t, `docker service create --quiet --name client --no-resolve-image --constraint node.hostname==w1 --network pg_default \
		"$(docker service inspect --format '{{.Spec.TaskTemplate.ContainerSpec.Image}}' pg_db1)" sleep infinity`)
	c.client = startWriter(t, c.Node(t, "w1"), "client", "service=primary user=client password=test")
	for _, server := range []string{"db1", "db2"} {
		c.probes[server] = startWriter(t, c.Node(t, c.nodeOf(t, server)), "pg_"+server, "app")
	}
	c.wantHealthy(t)
	return c
}

// step runs a subtest, which may interrupt the client for a time. It must leave a healthy cluster that has all commits.
func (c *cluster) step(t *testing.T, name string, limit time.Duration, run func(*testing.T)) {
	t.Helper()
	if !t.Run(name, func(t *testing.T) {
		began := time.Now()
		run(t)
		c.wantHealthy(t)
		wantGapWithin(t, limit, began, c.client.successes())
		c.wantConsistent(t)
	}) {
		_, _ = c.Try(t, `set +e; skep status; skep ps -a; for s in monitor db1 db2; do skep logs --tail 80 pg_$s; done`) // for the log
		t.FailNow()
	}
}

func (c *cluster) psql(t *testing.T, service, database, sql string) string {
	t.Helper()
	out, err := c.Skep(t, "m1", "exec", service, "psql", database, "-qAtc", sql)
	if err != nil {
		t.Fatalf("%s: %v", sql, err)
	}
	return strings.TrimSpace(out)
}

// query runs SQL on the primary.
func (c *cluster) query(t *testing.T, sql string) string {
	t.Helper()
	return c.psql(t, "pg_db1", "service=primary", sql)
}

// member returns the service that is the primary, the secondary or the monitor.
func (c *cluster) member(t *testing.T, role string) string {
	t.Helper()
	if role == "monitor" {
		return role
	}
	var name string
	harness.Eventually(t, 2*time.Minute, "a server is the "+role, func() error {
		name = c.psql(t, "pg_monitor", "pg_auto_failover",
			"SELECT nodename FROM pgautofailover.node WHERE reportedstate = goalstate AND goalstate = '"+role+"'")
		return harness.Contains(name, "db")
	})
	return name
}

func (c *cluster) nodeOf(t *testing.T, service string) string {
	t.Helper()
	return c.WantRunning(t, "m1", "pg_"+service, 1, time.Minute)[0].Node
}

// wantHealthy waits until status has no problem, the client commits, and replication is synchronous.
func (c *cluster) wantHealthy(t *testing.T) {
	t.Helper()
	c.WantProblem(t, "m1", 3*time.Minute)
	wantSuccesses(t, c.client.successes)
	c.member(t, "primary")
	if state := c.query(t, "SELECT sync_state FROM pg_stat_replication"); state != "quorum" {
		t.Errorf("replication is %q, want it synchronous", state)
	}
}

// wantConsistent checks that the primary has every acknowledged commit, and that no server took one after its successor had.
func (c *cluster) wantConsistent(t *testing.T) {
	t.Helper()
	commits := slices.Concat(c.client.commits(), c.probes["db1"].commits(), c.probes["db2"].commits())
	slices.SortFunc(commits, func(a, b commit) int { return a.began.Compare(b.began) })
	stored := map[string]bool{}
	for id := range strings.FieldsSeq(c.query(t, "TABLE commits")) {
		stored[id] = true
	}
	newest := 0
	for _, row := range commits {
		if !stored[row.id] {
			t.Fatalf("the commit of %s is lost", row.began)
		}
		if row.timeline < newest {
			t.Fatalf("two primaries: timeline %d took a commit at %s, after timeline %d", row.timeline, row.began, newest)
		}
		newest = row.timeline
	}
	t.Logf("all %d acknowledged commits are stored, on timeline %d", len(commits), newest)
}
