package upgrade

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
)

// ledgerStack has PostgreSQL on a worker. Its writer runs on the first leader, connects by name for each row, and never
// retries.
const ledgerStack = `
services:
  db:
    image: skep.example/shop-postgres:15
    environment: {POSTGRES_PASSWORD: secret, POSTGRES_DB: ledger}
    volumes: ["data:/var/lib/postgresql/data"]
    deploy: {placement: {constraints: [node.hostname==w1]}, labels: {skep.backup: "@yearly"}, update_config: {monitor: 1s}}
  writer:
    image: skep.example/shop-postgres:15
    environment: {PGHOST: db, PGUSER: postgres, PGPASSWORD: secret, PGDATABASE: ledger, PGCONNECT_TIMEOUT: "10"}
    volumes: [{type: tmpfs, target: /var/lib/postgresql/data}]
    stop_signal: SIGKILL
    entrypoint:
      - sh
      - -c
      - |
        until psql -qc 'CREATE TABLE entries (id int PRIMARY KEY)'; do sleep 1; done
        for id in $$(seq 100000); do
          psql -qc "INSERT INTO entries VALUES ($$id)" 2>>/tmp/errors && echo $$id >>/tmp/stored
          sleep 0.3
        done
    deploy: {placement: {constraints: [node.hostname==m1]}, update_config: {monitor: 1s}}
volumes: {data: {}}
`

// databaseScenario checks that no write fails and no row is lost, and that the backup of the previous release restores,
// also into a copy of the stack.
func databaseScenario(t *testing.T, s *servers) scenario {
	images := strings.TrimSpace(harness.Run(t, "../../tools/shop-images.sh"))
	for _, node := range []string{"w1", "m1"} {
		s.Docker(t, node, "load", "--input", images+"/images.tar")
	}
	project := s.newProject(t)
	project.Write(t, "compose.yaml", ledgerStack)
	project.Sh(t, withClient(s.old, `
		skep volume target add nas `+sharedDirectory(t)+` --swarm -o recovery.key >/dev/null
		skep deploy --name ledger --resolve-image never --wait
		skep exec ledger_writer sh -c 'until [ -s /tmp/stored ]; do sleep 0.1; done'
		skep volume backup ledger_data`))

	lastStored := func(t *testing.T) int {
		t.Helper()
		return number(t, s.ExecInTask(t, "m1", "ledger_writer", "tail", "-n1", "/tmp/stored"))
	}
	rowsUpTo := func(t *testing.T, service string, id int) int {
		t.Helper()
		query := fmt.Sprint("SELECT count(*) FROM entries WHERE id <= ", id)
		script := "until pg_isready -q; do sleep 0.1; done; psql -At ledger -c '" + query + "'"
		return number(t, s.ExecInTask(t, "m1", service, "sh", "-c", script))
	}
	afterBackup := lastStored(t)

	return scenario{name: "database", upgraded: func(t *testing.T) {
		failures := s.ExecInTask(t, "m1", "ledger_writer", "cat", "/tmp/errors")
		if failures != "" {
			t.Errorf("writes have failed:\n%s", failures)
		}
		last := lastStored(t)
		rows := rowsUpTo(t, "ledger_db", last)
		t.Logf("%d rows, %d of them before the upgrade", rows, afterBackup)
		if rows != last || last < afterBackup+10 {
			t.Errorf("the database has %d of %d rows, and had %d before the upgrade", rows, last, afterBackup)
		}

		wantBackup := func(service string) {
			t.Helper()
			restored := rowsUpTo(t, service, last)
			if restored == 0 || restored > afterBackup+1 {
				t.Errorf("%s has %d rows, want those of the backup: at most %d", service, restored, afterBackup+1)
			}
		}
		project.Sh(t, "skep deploy --name trial --data-from ledger --resolve-image never --wait")
		wantBackup("trial_db")
		project.Want(t, "skep rm trial --purge --yes", "removed volume trial_data")

		project.Sh(t, "skep scale ledger_writer=0; skep backup now --state-only; skep volume restore ledger --yes")
		wantBackup("ledger_db")
	}}
}

// sharedDirectory returns a directory that all sandboxes share with this machine.
func sharedDirectory(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("/dev/shm", "skep-e2e") //nolint:usetesting // each sandbox has its own copy of t.TempDir
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

func number(t *testing.T, text string) int {
	t.Helper()
	n, err := strconv.Atoi(text)
	if err != nil {
		t.Fatal(err)
	}
	return n
}
