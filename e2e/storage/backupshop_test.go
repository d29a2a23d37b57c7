package storage

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

const (
	s3Keys = "AWS_ACCESS_KEY_ID=" + harness.S3KeyID + "\nAWS_SECRET_ACCESS_KEY=" + harness.S3SecretKey + "\n"
	// startPostgres is a restore test that recovers the database.
	startPostgres = "rm -f $PGDATA/postmaster.pid; pg_ctl -w start && psql -d shop -c 'TABLE orders LIMIT 1'"
)

// backedUpShop is examples/shop with its database on w1, or on the only node.
type backedUpShop struct {
	*backupSwarm

	project *harness.Project
}

// newShopSwarm returns a swarm with the shop's images and files, less its HTTPS route. Nothing is deployed.
func newShopSwarm(t *testing.T, workers int, location, key string) *backedUpShop {
	t.Helper()
	s := &backedUpShop{backupSwarm: &backupSwarm{harness.NewSwarm(t, 1, workers), "m1", location, key}}
	s.project = s.NewProject(t, "shop", "")
	images := strings.TrimSpace(harness.Run(t, "../../tools/shop-images.sh"))
	harness.Run(t, "sh", "-ec", `cp ../../examples/shop/* "$1"; cp "$2/images.env" "$1/.env"
		sed -i s/skep.https/unrouted/ "$1/compose.yaml"`, "sh", s.project.Dir, images)
	for _, n := range s.Nodes {
		s.Docker(t, n.Name, "load", "-i", filepath.Join(images, "images.tar"))
	}
	return s
}

func (s *backedUpShop) createSecrets(t *testing.T) {
	t.Helper()
	for _, secret := range []string{"shop_admin_password", "shop_db_password"} {
		s.Pipe(t, "m1", "password\n", "secret", "create", secret, "-")
	}
}

// deploy deploys the shop with backups, and with more labels, given as the suffix of skep.backup, "=" and the value.
func (s *backedUpShop) deploy(t *testing.T, labels ...string) {
	t.Helper()
	var text strings.Builder
	fmt.Fprintf(&text, "services:\n  web: {deploy: {replicas: 1}}\n  db:\n    deploy:\n      placement: {constraints: [node.hostname==%s]}\n"+
		"      labels:\n        skep.backup: %q\n", s.Nodes[len(s.Nodes)-1].Name, yearly)
	for _, label := range labels {
		key, value, _ := strings.Cut(label, "=")
		fmt.Fprintf(&text, "        skep.backup.%s: %q\n", key, strings.ReplaceAll(value, "$", "$$"))
	}
	s.project.Write(t, "backups.yaml", text.String())
	s.project.Must(t, "", harness.DeployAndWait+" --timeout 4m compose.yaml backups.yaml")
}

func (s *backedUpShop) query(t *testing.T, sql string) (string, error) {
	t.Helper()
	out, err := s.Skep(t, "m1", "exec", "shop_db", "psql", "-U", "postgres", "-d", "shop", "-qAtc", sql)
	return strings.TrimSpace(out), err
}

// backUpUnderLoad makes a backup while clients commit orders, and returns the IDs of those confirmed before it began.
func (s *backedUpShop) backUpUnderLoad(t *testing.T) (confirmed []string) {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	defer clients.Wait()
	defer stop()
	ids := make(chan string, 100000)
	for range 2 {
		clients.Go(func() {
			for ; ctx.Err() == nil; time.Sleep(50 * time.Millisecond) {
				id, err := s.query(t, "WITH new AS (INSERT INTO orders (item) SELECT md5(n::text) FROM generate_series(1, 200) n RETURNING id) "+
					"SELECT max(id) FROM new")
				if _, invalid := strconv.Atoi(id); err == nil && invalid == nil { // the mode stop refuses some
					ids <- id
				}
			}
		})
	}
	harness.Eventually(t, time.Minute, "clients commit", func() error {
		if n := len(ids); n < 10 {
			return fmt.Errorf("only %d have", n)
		}
		return nil
	})
	for range len(ids) {
		confirmed = append(confirmed, <-ids)
	}
	begin := time.Now()
	if out := s.must(t, "volume backup shop_data", "succeeded"); strings.Contains(out, "warning") {
		t.Error(out)
	}
	t.Logf("the backup took %s, with %d commits meanwhile", time.Since(begin).Round(time.Second), len(ids))
	return confirmed
}

// wantOrders checks that the confirmed orders are stored, and that every transaction is complete.
func (s *backedUpShop) wantOrders(t *testing.T, confirmed []string) {
	t.Helper()
	harness.Eventually(t, time.Minute, "the confirmed orders are stored", func() error {
		got, err := s.query(t, "SELECT count(*), (SELECT count(*) % 200 FROM orders) FROM orders WHERE id IN ("+strings.Join(confirmed, ",")+")")
		if want := fmt.Sprint(len(confirmed), "|0"); got != want {
			return fmt.Errorf("want %q, %w", want, harness.Unexpected(got, err))
		}
		return nil
	})
}

func (s *backedUpShop) mustQuery(t *testing.T, sql string) {
	t.Helper()
	if _, err := s.query(t, sql); err != nil {
		t.Fatal(err)
	}
}

// addS3Target adds the target offsite, on SeaweedFS in the swarm's LAN.
func (s *backupSwarm) addS3Target(t *testing.T) {
	t.Helper()
	lan := s.NewExternalHost(t)
	s.location = "s3:" + harness.ServeS3(t, lan.NetNS, lan.Addr.String()) + "/bucket/prod"
	s.Pipe(t, "m1", s3Keys, "secret", "create", "s3_keys", "-")
	s.must(t, "volume target add offsite "+s.location+" --secret s3_keys -o "+s.key, "added backup target offsite")
}

// TestBackupsOfPostgres backs the shop's database up under load in each mode, and restores it.
func TestBackupsOfPostgres(t *testing.T) {
	harness.SkipUnlessFull(t)
	needPrograms(t, "restic")
	s := newShopSwarm(t, 1, t.TempDir(), filepath.Join(t.TempDir(), "recovery.key"))
	s.must(t, "volume target add nas "+s.location+" -o "+s.key, "added")
	s.createSecrets(t)
	const (
		lockOrders = `(psql -d shop -c "BEGIN; LOCK orders; COPY (SELECT) TO PROGRAM 'cat >/var/run/postgresql/locked'; SELECT pg_sleep(600)" ` +
			">/dev/null 2>&1 &); until test -e /var/run/postgresql/locked; do sleep 0.1; done"
		unlockOrders = `psql -c "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'PgSleep'"`
	)
	for _, labels := range [][]string{
		{"mode=pause"},
		{"mode=stop"},
		// The signal does not reach the postmaster, which is process 1, so the lock keeps new connections from writing.
		{"mode=hooks", "before=" + lockOrders + "; killall -STOP postgres", "after=killall -CONT postgres; " + unlockOrders},
	} {
		if !t.Run(labels[0], func(t *testing.T) {
			s.deploy(t, append(labels, "test="+startPostgres)...)
			confirmed := s.backUpUnderLoad(t)
			s.must(t, "volume test shop_data", "succeeded")
			s.mustQuery(t, "TRUNCATE orders")
			s.must(t, "volume restore shop_data", "done")
			s.wantOrders(t, confirmed)
		}) {
			t.FailNow()
		}
	}
	t.Run("mode=dump", func(t *testing.T) {
		s.deploy(t, "dump=pg_dump -U postgres --format custom shop", "test=grep -q PGDMP /backup/dump")
		confirmed := s.backUpUnderLoad(t)
		s.must(t, "volume test shop_data", "succeeded")
		s.mustQuery(t, "DELETE FROM orders WHERE id > 1")
		file := filepath.Join(t.TempDir(), "shop.dump")
		s.must(t, "volume dump shop_db -o "+file, "")
		dump, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		s.project.Must(t, string(dump), "exec -i shop_db pg_restore -U postgres --dbname shop --clean --if-exists --single-transaction")
		s.wantOrders(t, confirmed)
	})
	s.WantProblem(t, "m1", 2*time.Minute)
}

// TestBackupsOutliveTheSwarm follows the manual's three ways to get the data back after losing the swarm.
func TestBackupsOutliveTheSwarm(t *testing.T) {
	harness.SkipUnlessFull(t)
	needPrograms(t, "restic", "openssl")
	location, key := t.TempDir(), filepath.Join(t.TempDir(), "recovery.key")
	var confirmed []string
	if !t.Run("the old swarm", func(t *testing.T) {
		s := newShopSwarm(t, 0, location, key)
		s.must(t, "volume target add offsite "+location+" -o "+key, "added")
		s.createSecrets(t)
		s.deploy(t)
		confirmed = s.backUpUnderLoad(t)
		s.must(t, "volume target add offsite "+location+" --swarm --key "+key, "added")
		harness.Eventually(t, time.Minute, "the swarm's backup is stored", func() error {
			return harness.Contains(s.must(t, "--json volume target ls", ""), `"snapshot"`)
		})
	}) {
		return
	}
	t.Run("without Skep", func(t *testing.T) {
		harness.Run(t, "sh", "-ec", `cd "$1"; path=volumes/shop_db.1
			export RESTIC_CACHE_DIR=$1/cache RESTIC_REPOSITORY=$2/$path
			export RESTIC_PASSWORD=$(printf %s $path | openssl dgst -sha256 -hmac "$(cat "$3")" -r | cut -d' ' -f1)
			restic restore latest --tag skep --target restored
			test -s restored/shop_data/_data/PG_VERSION; restic check --read-data`, "sh", t.TempDir(), location, key)
	})
	t.Run("a new swarm", func(t *testing.T) {
		s := newShopSwarm(t, 1, location, key)
		s.refused(t, "volume target add offsite "+location+" -o "+filepath.Join(t.TempDir(), "other.key"), "another recovery key")
		s.must(t, "volume target add offsite "+location+" --key "+key, "added")
		s.refused(t, "volume restore shop_data", "name the service that was backed up")
		s.must(t, "volume restore shop_db --node w1", "done")
		s.createSecrets(t)
		s.deploy(t)
		s.wantOrders(t, confirmed)
		s.WantProblem(t, "m1", time.Minute)
	})
	t.Run("the swarm's own backup", func(t *testing.T) {
		s, dir := newShopSwarm(t, 0, location, key), t.TempDir()
		s.Docker(t, "m1", "swarm", "leave", "--force")
		harness.Run(t, "sh", "-ec", `cd "$1"; export RESTIC_CACHE_DIR=$1/cache
			export RESTIC_REPOSITORY=$2/swarm RESTIC_PASSWORD=$("$4" volume key --swarm --key "$3")
			restic dump latest swarm.backup > swarm.backup`, "sh", dir, location, key, harness.SkepBinary(t))
		s.must(t, "backup restore -i "+key+" --alone "+filepath.Join(dir, "swarm.backup"), "")
		s.WantProblem(t, "m1", 2*time.Minute, "shop_db", "skep volume restore")
		s.must(t, "volume restore shop_db", "done")
		s.wantOrders(t, confirmed)
	})
}

// TestBackupsToS3 uses a bucket of SeaweedFS, with right and wrong credentials.
func TestBackupsToS3(t *testing.T) {
	harness.SkipUnlessFull(t)
	needPrograms(t, "restic", "weed")
	s := &backupSwarm{Swarm: harness.NewSwarm(t, 1, 1), m: "m1", key: filepath.Join(t.TempDir(), "recovery.key")}
	s.LoadImages(t)
	s.addS3Target(t)
	s.must(t, "volume target add offsite "+s.location+" --secret s3_keys --key "+s.key, "added")
	s.WantRefused(t, "m1", "in use by the backup target offsite", "secret", "rm", "s3_keys")
	wrongKeys := strings.TrimSpace(s3Keys) + "x"
	s.Pipe(t, "m1", wrongKeys, "secret", "create", "wrong_keys", "-")
	s.refused(t, "volume target add other "+s.location+"2 --secret wrong_keys --key "+s.key, "signature")

	s.createStaying(t, "db", "w1")
	s.ExecInTask(t, "m1", "db", "sh", "-c", "echo saved >/data/file")
	s.must(t, "volume backup db", "succeeded")
	s.ExecInTask(t, "m1", "db", "sh", "-c", "echo later >/data/file")
	s.Docker(t, "m1", "service", "update", "--constraint-rm", "node.hostname==w1", "--update-monitor", "100ms", "db")
	s.must(t, "volume restore db_data --node m1 --at "+time.Now().Format(time.DateOnly), "done")
	if got, err := s.Exec(t, "m1", "db", "cat", "/data/file"); got != "saved" {
		t.Errorf("the task reads %q, %v", got, err)
	}
	cli := &harness.Project{Swarm: s.Swarm, Dir: t.TempDir()}
	cli.Must(t, wrongKeys, "secret rotate s3_keys")
	s.refused(t, "volume backup db", "signature")
	s.WantProblem(t, "m1", time.Minute, "the last backup of db.1 failed")
	cli.Must(t, s3Keys, "secret rotate s3_keys")
	s.must(t, "volume backup db", "succeeded")
	s.must(t, "volume test db", "succeeded")
	s.WantProblem(t, "m1", time.Minute)
	s.wantNoLeak(t, "db", harness.S3SecretKey)
}
