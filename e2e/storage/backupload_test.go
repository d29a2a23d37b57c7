package storage

import (
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/e2e/harness"
)

// The tests in this file measure what backups cost the site: its pause, and CPU time.

// busyTables makes a table of 300 MB, and another of 700 MB.
const busyTables = `
CREATE TABLE accounts AS SELECT n AS id, 0 AS balance, (SELECT string_agg(md5(n || '.' || i), '') FROM generate_series(1, 30) i) AS note
	FROM generate_series(1, 300000) n;
ALTER TABLE accounts ADD PRIMARY KEY (id);
CREATE TABLE archive AS SELECT n, repeat(md5(n::text), 30) FROM generate_series(1, 680000) n;
CREATE TABLE history (id int);`

// busyClient makes 50 random updates a second. It ends when one fails.
const busyClient = `cat >/tmp/script <<END
\set id random(1, 300000)
WITH changed AS (UPDATE accounts SET balance = balance + 1 WHERE id = :id RETURNING id) INSERT INTO history TABLE changed;
END
exec pgbench --no-vacuum --rate 50 --time 3600 --file /tmp/script`

// query runs SQL in the service db.
func (s *backupSwarm) query(t *testing.T, sql string) string {
	t.Helper()
	out, err := s.TrySkep(t, 10*time.Minute, s.m, "exec", "db", "psql", "-U", "postgres", "-qAtc", sql)
	if err != nil {
		t.Fatalf("%s: %v\n%s", sql, err, out)
	}
	return strings.TrimSpace(out)
}

func (s *backupSwarm) count(t *testing.T, sql string) int {
	t.Helper()
	n, err := strconv.Atoi(s.query(t, sql))
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// TestBusyDatabaseOnSlowLink backs up PostgreSQL under load, without labels, to a server behind a link of 20 Mbit/s.
func TestBusyDatabaseOnSlowLink(t *testing.T) {
	harness.SkipUnlessFull(t)
	needPrograms(t, "restic", "rclone", "tc")
	s := &backupSwarm{Swarm: harness.NewSwarm(t, 1, 0), m: "m1", key: filepath.Join(t.TempDir(), "recovery.key")}
	s.Docker(t, s.m, "load", "-i", harness.LastLine(harness.Run(t, "../../tools/shop-images.sh"))+"/images.tar")
	server := s.NewExternalHost(t)
	server.Start(t, "rclone", "rclone", "serve", "restic", "--config=", "--addr", server.Addr.String()+":8000", t.TempDir())
	s.Docker(t, s.m, "network", "create", "--driver", "overlay", "site")
	create := func(flags string, more ...string) {
		s.Docker(t, s.m, slices.Concat(strings.Fields("service create -d --no-resolve-image --network site "+flags), more)...)
	}
	const image = "skep.example/shop-postgres:15"
	create("--name db --mount source=db_data,target=/var/lib/postgresql/data -e POSTGRES_DB=site -e POSTGRES_PASSWORD=secret "+
		"--health-interval 2s --health-start-period 10m --health-cmd", "pg_isready -h 127.0.0.1",
		image, "postgres", "-c", "checkpoint_timeout=30")
	s.WantRunning(t, s.m, "db", 1, 3*time.Minute)
	s.query(t, busyTables)
	t.Log("the database and the busy table have", s.query(t,
		"SELECT pg_size_pretty(pg_database_size('postgres')), pg_size_pretty(pg_relation_size('accounts'))"))
	s.must(t, "volume target add offsite rest:http://"+server.Addr.String()+":8000 --all -o "+s.key, "added backup target")
	s.must(t, "volume backup db", "succeeded")
	s.wantBackups(t, "db", 1)

	// One failed request or health check replaces this task.
	create("--name client -e PGHOST=db -e PGUSER=postgres -e PGPASSWORD=secret --mount type=tmpfs,target=/var/lib/postgresql/data "+
		"--stop-grace-period 0s --health-interval 1s --health-timeout 5s --health-retries 1 --health-cmd", "psql -c 'SELECT 1'",
		image, "sh", "-c", busyClient)
	tasks := func() string {
		return s.WantRunning(t, s.m, "db", 1, time.Minute)[0].ID + " " + s.WantRunning(t, s.m, "client", 1, time.Minute)[0].ID
	}
	before := tasks()
	tc := func(args string) {
		harness.Run(t, "nsenter", append([]string{"--net=" + harness.NetNS(s.Node(t, s.m).PID), "tc"}, strings.Fields(args)...)...)
	}
	tc("qdisc add dev eth0 root tbf rate 20mbit burst 256kb latency 50ms")
	time.Sleep(45 * time.Second) // until a checkpoint has written to all parts of the table
	acknowledged, began := s.count(t, "SELECT count(*) FROM history"), time.Now()
	out, err := s.TrySkep(t, 20*time.Minute, s.m, "--json", "volume", "backup", "db")
	result := new(skepv1.BackupResult)
	if err != nil || protojson.Unmarshal([]byte(out), result) != nil {
		t.Fatalf("the backup: %v\n%s", err, out)
	}
	took, paused := time.Since(began), time.Duration(result.GetPausedMillis())*time.Millisecond
	rate := float64(s.count(t, "SELECT count(*) FROM history")-acknowledged) / took.Seconds()
	t.Logf("%d MB were backed up in %s, with a longest pause of %s, during %.0f updates a second", result.GetBytes()/1e6, took, paused, rate)
	if paused == 0 || paused >= 3*time.Second || rate < 40 {
		t.Error("want a pause below 3s, during 50 updates a second")
	}
	if tasks() != before {
		t.Errorf("a request or a health check has failed:\n%s", s.Docker(t, s.m, "service", "ps", "--no-trunc", "db", "client"))
	}

	tc("qdisc del dev eth0 root")
	s.Docker(t, s.m, "service", "rm", "client")
	s.query(t, "DROP TABLE history")
	s.must(t, "volume restore db", "done")
	s.WantRunning(t, s.m, "db", 1, 3*time.Minute)
	rows, sum := s.count(t, "SELECT count(*) FROM history"), s.count(t, "SELECT sum(balance) FROM accounts")
	if rows < acknowledged || rows != sum || s.count(t, "SELECT count(*) FROM archive") != 680000 {
		t.Errorf("the restored database has %d updates in its history and %d in its accounts; %d preceded the backup", rows, sum, acknowledged)
	}
	s.query(t, "CREATE EXTENSION amcheck; SELECT bt_index_check('accounts_pkey', true)")
}

// TestCostOfSmallBackups measures the CPU time of the daemon and of restic for 30 small volumes that have not changed.
func TestCostOfSmallBackups(t *testing.T) {
	harness.SkipUnlessFull(t)
	const services = 30
	s := newBackupSwarm(t, 1, 0)
	var names []string
	for i := range services {
		name := "small" + strconv.Itoa(i)
		names = append(names, name)
		s.CreateService(t, s.m, name, []string{"--detach", "--mount", "source=" + name + "_data,target=/data"})
	}
	for _, name := range names {
		s.ExecInTask(t, s.m, name, "sh", "-c", "echo row >/data/file")
	}
	s.must(t, "volume target add nas "+s.location+" --all --key "+s.key, "")
	for _, name := range names {
		s.must(t, "volume backup "+name, "succeeded")
		s.wantBackups(t, name, 1) // its first restore test must not be counted
	}
	pid, began := s.Node(t, s.m).PID, time.Now()
	daemonBefore, resticBefore := harness.CPUTime(t, pid)
	for _, name := range names {
		s.must(t, "volume backup "+name, "succeeded")
	}
	daemon, restic := harness.CPUTime(t, pid)
	daemon, restic = daemon-daemonBefore, restic-resticBefore
	t.Logf("%d backups took %s, and %s of CPU time: restic %s, the daemon %s", services, time.Since(began), daemon+restic, restic, daemon)
	// restic makes each derivation of a key take up to half a second, on any machine. A third run would exceed this.
	if daemon+restic > 36*time.Second {
		t.Error("want about 30s of CPU time at most")
	}
}
