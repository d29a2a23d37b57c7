package faults

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

const (
	// shopTimeout bounds every wait. Only a failing test reaches it.
	shopTimeout = 4 * time.Minute
	// shopDBNode is the worker that runs the database.
	shopDBNode = "w1"
	// shopHome is the manager that has the images and takes the deployments.
	shopHome = "m1"
)

// shopSwarm is a swarm that runs a copy of examples/shop, with a client that places orders.
type shopSwarm struct {
	*harness.Swarm

	dir       string            // the copy, which releases edit
	env       map[string]string // the variables of the compose file
	python    string            // the image from which each release makes its own
	netns     string            // of an external host
	revisions map[string]string // the newest revision of shop_web that ran each release
	client    *shopClient
	postgres  *postgresWatch
}

// TestShop runs examples/shop on three managers and a worker through releases and failures, while a client places
// orders. No acknowledged order is lost, PostgreSQL never runs twice, releases lose no request, and `skep status`
// agrees with what the client sees. Each step builds on the ones before it.
func TestShop(t *testing.T) {
	t.Parallel()
	s := newShopSwarm(t, harness.NewSwarm(t, 3, 1))
	s.start(t)
	defer s.report(t)
	s.settle(t)
	for _, step := range []struct {
		name string
		run  func(*testing.T)
		// A harmless step loses no request, and status names no problem during it unless its release is broken.
		harmless, broken bool
		restartsDB       bool // it may replace the database's container
	}{
		{name: "Release", run: s.releaseWithMigration, harmless: true},
		{name: "UnchangedRelease", run: s.unchangedRelease, harmless: true},
		{name: "BrokenReleaseTwiceAndRollback", run: s.brokenRelease, harmless: true, broken: true},
		{name: "Rotation", run: s.rotatePassword, harmless: true},
		{name: "RollbackAfterRotation", run: func(t *testing.T) { s.rollBackTo(t, "1") }, harmless: true},
		{name: "RestrictedUserAndStackRollback", run: s.releaseAsUser, harmless: true},
		{name: "PruneAndRollback", run: s.pruneAndRollBack, harmless: true},
		{name: "WrongMountPathAndRollback", run: s.wrongMountPath, restartsDB: true},
		{name: "Outage3s", run: func(t *testing.T) { s.outage(t, 3*time.Second) }},
		{name: "Outage10s", run: func(t *testing.T) { s.outage(t, 10*time.Second) }},
		{name: "Outage70s", run: s.longOutage, restartsDB: true},
		{name: "DaemonKilled", run: s.killDaemon},
		{name: "FollowerLost", run: s.loseFollower},
		{name: "LeaderChange", run: s.changeLeader},
		{name: "Reboot", run: s.rebootDatabase, restartsDB: true},
	} {
		ok := t.Run(step.name, func(t *testing.T) {
			begin, containers := time.Now(), s.postgres.containers()
			step.run(t)
			s.settle(t)
			s.wantOrdersStored(t)
			s.client.wantOutagesReported(t, begin)
			requests, failed := s.client.since(begin)
			t.Logf("%d requests, %d failed", requests, len(failed))
			if step.harmless && len(failed) > 0 {
				t.Errorf("%d requests failed, the first at %s: %v", len(failed), failed[0].begin.Format(harness.TimeFormat), failed[0].err)
			}
			if step.harmless && !step.broken {
				s.client.wantNoProblemReported(t, begin)
			}
			if !step.restartsDB && s.postgres.containers() != containers {
				t.Error("the database's container was replaced")
			}
		})
		if !ok {
			s.logState(t)
			return
		}
	}
}

// newShopSwarm prepares a swarm for the shop.
func newShopSwarm(t *testing.T, swarm *harness.Swarm) *shopSwarm {
	t.Helper()
	built, err := harness.Try(t, 15*time.Minute, "../../tools/shop-images.sh")
	if err != nil {
		t.Fatalf("build the images: %v", err)
	}
	built = strings.TrimSpace(built)
	s := &shopSwarm{Swarm: swarm, dir: t.TempDir(), env: map[string]string{"RELEASE": "1"}, revisions: map[string]string{}}
	if err := os.CopyFS(s.dir, os.DirFS("../../examples/shop")); err != nil {
		t.Fatal(err)
	}
	names, err := os.ReadFile(filepath.Join(built, "images.env"))
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.FieldsSeq(string(names)) {
		name, image, _ := strings.Cut(line, "=")
		s.env[name] = image
	}
	s.python = s.env["PYTHON_IMAGE"]
	s.Docker(t, shopHome, "load", "-i", filepath.Join(built, "images.tar")) // the swarm copies them to the others
	s.netns = s.NewExternalHost(t).NetNS
	s.postgres = watchPostgres(t, s.Name)
	return s
}

// start deploys the shop and starts its client.
func (s *shopSwarm) start(t *testing.T) {
	t.Helper()
	roots := s.EnableHTTPS(t, shopHome)
	s.firstDeployment(t)
	s.client = startShopClient(t, s.netns, roots, s.Node(t, shopHome))
}

// skep runs the CLI on the manager that the client uses. Steps keep that one out of their faults.
func (s *shopSwarm) skep(t *testing.T, args ...string) (string, error) {
	t.Helper()
	return s.TrySkep(t, shopTimeout+time.Minute, s.client.node().Name, args...)
}

func (s *shopSwarm) mustSkep(t *testing.T, args ...string) string {
	t.Helper()
	out, err := s.skep(t, args...)
	if err != nil {
		t.Fatalf("skep %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return out
}

// sql runs a statement as the database's superuser.
func (s *shopSwarm) sql(t *testing.T, statement string) string {
	t.Helper()
	return strings.TrimSpace(s.mustSkep(t, "exec", "shop_db", "psql", "-U", "postgres", "-d", "shop", "-Atc", statement))
}

// settle waits until the client is served and status names no problem, and both have stayed so for a few seconds.
func (s *shopSwarm) settle(t *testing.T) {
	t.Helper()
	since := time.Now()
	harness.Eventually(t, shopTimeout, "the client is served and status reports no problem", func() error {
		time.Sleep(500 * time.Millisecond) // each poll starts a process
		problems, err := statusProblems(t, s.client.node().Socket)
		requests, failed := s.client.since(since)
		switch {
		case len(failed) > 0:
			since = time.Now()
			return fmt.Errorf("a request failed: %w", failed[0].err)
		case err != nil || len(problems) > 0:
			since = time.Now()
			return fmt.Errorf("status: %w", harness.Unexpected(strings.Join(problems, "; "), err))
		case requests < 30: // enough to pass through every replica
			return errors.New("too few requests were answered")
		}
		return nil
	})
}

// wantOrdersStored looks in the database for every order that the shop has acknowledged.
func (s *shopSwarm) wantOrdersStored(t *testing.T) {
	t.Helper()
	acknowledged := s.client.acknowledged()
	stored := map[string]bool{}
	for item := range strings.FieldsSeq(s.sql(t, "SELECT item FROM orders")) {
		stored[item] = true
	}
	var lost []string
	for _, item := range acknowledged {
		if !stored[item] {
			lost = append(lost, item)
		}
	}
	if len(lost) > 0 {
		t.Errorf("%d of %d acknowledged orders are lost, from %s to %s", len(lost), len(acknowledged), lost[0], lost[len(lost)-1])
	}
}

func (s *shopSwarm) report(t *testing.T) {
	t.Helper()
	requests, failed := s.client.since(time.Time{})
	t.Logf("%d requests, %d acknowledged, %d failed; %d status checks during outages; %d PostgreSQL containers",
		requests, requests-len(failed), len(failed), s.client.checksDuringOutages(time.Time{}), s.postgres.containers())
}

// logState adds what a user would look at to the log of a failed test.
func (s *shopSwarm) logState(t *testing.T) {
	t.Helper()
	for _, args := range [][]string{{"status"}, {"ps", "-a"}, {"history", "shop_web"}, {"logs", "shop_web", "shop_migrate", "shop_db"}} {
		out, err := s.TrySkep(t, 30*time.Second, shopHome, args...)
		t.Logf("--- skep %s (error: %v)\n%s", strings.Join(args, " "), err, out[max(0, len(out)-8000):])
	}
}
