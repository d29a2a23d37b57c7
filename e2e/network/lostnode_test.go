package network

import (
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// TestLockOfALostNode has a task take a lock in PostgreSQL, and then leave its session idle. Its replacement is
// healthy only once it has the lock.
func TestLockOfALostNode(t *testing.T) {
	harness.SkipUnlessFull(t)
	s := harness.NewSwarm(t, 1, 1)
	images := harness.LastLine(harness.Run(t, "../../tools/shop-images.sh")) + "/images.tar"
	for _, n := range s.Nodes {
		s.Docker(t, n.Name, "load", "-i", images)
	}
	s.Docker(t, "m1", "network", "create", "-d", "overlay", "back")
	create := func(name string, args ...string) {
		s.Docker(t, "m1", append([]string{"service", "create", "--quiet", "--no-resolve-image", "--network", "back", "--name", name}, args...)...)
	}
	const image = "skep.example/shop-postgres:15"
	create("db", "--constraint", "node.hostname==m1", "-e", "POSTGRES_DB=test", "-e", "POSTGRES_PASSWORD=test", image)
	s.Docker(t, "m1", "node", "update", "--availability", "pause", "m1")
	create("worker", "--health-cmd", "test -e /tmp/locked", "--health-interval", "1s", "--health-start-period", "10m",
		"--init", "-e", "PGPASSWORD=test", "--entrypoint", "sh", image, "-c",
		`{ printf '%s\n' 'SELECT pg_advisory_lock(1);' '\! touch /tmp/locked'; sleep 1000; } | psql -h db -U postgres test`)
	s.Docker(t, "m1", "node", "update", "--availability", "active", "m1")
	holder := func() string {
		out, _ := s.Exec(t, "m1", "db", "psql", "-U", "postgres", "-Atc",
			"SELECT 'held by ' || pid FROM pg_locks WHERE locktype = 'advisory' AND granted")
		return out
	}
	harness.Eventually(t, time.Minute, "the worker has the lock", func() error { return harness.Contains(holder(), "held by") })
	first := holder()

	s.Dev(t, "cut", "w1")
	s.WantProblem(t, "m1", time.Minute, "w1", "down")
	s.Dev(t, "heal", "w1")
	s.WantProblem(t, "m1", time.Minute)
	if now := holder(); now != first {
		t.Fatalf("after an outage that the task has survived, the lock is %q, and was %q", now, first)
	}

	began := time.Now()
	s.Dev(t, "cut", "w1")
	s.Dev(t, "kill", "w1", "--containers")
	harness.Eventually(t, 2*time.Minute-time.Since(began), "the replacement has the lock", func() error {
		now := holder()
		if now == first {
			return harness.Unexpected(now, nil)
		}
		return harness.Contains(now, "held by")
	})
	t.Logf("measured: the lock was free after %.0f s", time.Since(began).Seconds())
}
