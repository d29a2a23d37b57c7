package storage

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// migratedShop has a migration that drops a column, and an application that fails without the column that it reads.
const migratedShop = `
x-client: &client
  image: ${POSTGRES_IMAGE}
  environment: {PGHOST: db, PGUSER: postgres, PGPASSWORD: secret, PGDATABASE: shop}
services:
  db:
    image: ${POSTGRES_IMAGE}
    environment: {POSTGRES_PASSWORD: secret, POSTGRES_DB: shop}
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck: {test: [CMD, pg_isready, -h, 127.0.0.1, -U, postgres], interval: 1s, retries: 30}
    deploy: {labels: {skep.backup: "${SCHEDULE}", skep.backup.before-deploy: "true"}}
  migrate:
    <<: *client
    command: [psql, -c, "${MIGRATION}"]
    deploy: {mode: replicated-job}
    depends_on: {db: {condition: service_healthy}}
  web:
    <<: *client
    entrypoint: [sh, -ec, "psql -c 'SELECT ${COLUMN} FROM orders'; exec sleep 9999"]
    secrets: [token]
    stop_signal: SIGKILL
    deploy: {update_config: {monitor: 4s}, restart_policy: {delay: 1s}}
    depends_on: {migrate: {condition: service_completed_successfully}}
volumes: {data: }
secrets: {token: {file: token}}
`

// printedSteps returns the commands of a runbook, as a script.
func printedSteps(t *testing.T, out string) string {
	t.Helper()
	_, steps, _ := strings.Cut(out, "all writes since then are lost")
	commands := regexp.MustCompile(`(?m)^ +skep .*$`).FindAllString(steps, -1)
	if len(commands) < 3 {
		t.Fatalf("want at least three commands, got %q", commands)
	}
	return strings.Join(commands, "\n")
}

func TestBackupBeforeMigration(t *testing.T) {
	harness.SkipUnlessFull(t)
	s := newBackupSwarm(t, 1, 0)
	f := harness.NewForge(t, &harness.Example{Swarm: s.Swarm, Dir: t.TempDir()}, s.NewExternalHost(t))
	images := strings.TrimSpace(harness.Run(t, "../../tools/shop-images.sh"))
	f.Write(t, "compose.yaml", strings.ReplaceAll(migratedShop, "POSTGRES_IMAGE", "POSTGRES"), "token", "one")
	f.Sh(t, fmt.Sprintf("skep load '%s/images.tar'; sed s/_IMAGE// '%[1]s/images.env' >.env; echo 'SCHEDULE=%s' >>.env", images, yearly))
	const deploy = "skep deploy --name shop --wait --resolve-image never"
	release := func(migration, column string) string {
		return fmt.Sprintf("MIGRATION=%q COLUMN=%s %s", migration, column, deploy)
	}
	const create = "CREATE TABLE orders AS SELECT 'tea' AS item, 'urgent' AS note"
	const drop, orders = "ALTER TABLE orders DROP COLUMN IF EXISTS note", "skep exec shop_db psql -U postgres shop -Atc 'TABLE orders'"
	const code = "docker service inspect shop_web --format '{{.Spec.TaskTemplate.ContainerSpec.Command}}'; skep exec shop_web true"
	if out := f.Sh(t, release(create, "item,note")+"\n"+release(create, "item,note")); strings.Contains(out, "made backup") {
		t.Error("the first deployment, or an unchanged one, has made a backup")
	}

	f.Sh(t, fmt.Sprintf("mv %s %[1]s.away; echo -n two >token", s.location))
	f.WantFailure(t, release(drop, "note"), "nothing was deployed", "--skip-backup")
	f.Want(t, "skep deployments shop last; "+orders+"; skep exec shop_web cat /run/secrets/token", ": refused after", "tea|urgent\none")
	f.Want(t, release("SELECT 1", "item,note")+" --skip-backup", "is skipped", "updated service shop_migrate")
	f.Sh(t, fmt.Sprintf("mv %s.away %[1]s", s.location))

	out := f.WantFailure(t, release(drop, "note"), "made backup")
	first := regexp.MustCompile(`made backup (\w+)`).FindStringSubmatch(out)[1]
	wantSteps := func(command, text string) {
		t.Helper()
		if got, want := printedSteps(t, f.Want(t, command, text)), printedSteps(t, out); got != want {
			t.Errorf("%s prints other steps than the deployment:\n%s", command, want)
		}
	}
	wantSteps("skep rollback shop --plan", "backup "+first+" of shop_db (")
	out = f.WantFailure(t, release(drop+";", "note"), "made backup", "If the damage began with", "--backup "+first+"\n")
	wantSteps("skep deployments shop last", "before it: backup")
	if out := f.Sh(t, printedSteps(t, out)); strings.Contains(out, "are lost") {
		t.Error("the rollback advises the restore again")
	}
	f.Want(t, orders+"; "+code, "tea|urgent", "SELECT item,note")

	f.Want(t, release(drop+";", "item")+"; "+orders, "made backup", "shop_migrate runs again", "\ntea\n")
	f.Want(t, release(drop+";", "item"), "unchanged service shop_migrate")

	// A release that has succeeded changes the database's image, which must not start on the restored files.
	f.Sh(t, `. <(grep ^POSTGRES= .env); docker tag $POSTGRES postgres:next
		sed -i '/^  db:/{n;s/image:.*/image: postgres:next/}' compose.yaml`)
	f.Want(t, release(drop+";", "item")+"; skep exec shop_db psql -U postgres shop -c 'DELETE FROM orders'", "made backup")
	f.Sh(t, printedSteps(t, f.Want(t, "skep rollback shop --plan", "shop_db=0", "skep rollback shop_db ")))
	f.Want(t, orders+"; docker service ls", "tea\n", "shop-postgres")
}

// TestBackupBeforeCommit has the git job deploy, which is limited to its stack.
func TestBackupBeforeCommit(t *testing.T) {
	harness.SkipUnlessFull(t)
	s := newBackupSwarm(t, 1, 0)
	f := harness.NewForge(t, &harness.Example{Swarm: s.Swarm, Dir: t.TempDir()}, s.NewExternalHost(t))
	push := func(migration string) string {
		return f.Push(t, migration, "compose.yaml", fmt.Sprintf(`
services:
  db:
    image: IMAGE
    volumes: ["data:/data"]
    deploy: {labels: {skep.backup: %q, skep.backup.before-deploy: "true"}}
  migrate: {image: IMAGE, entrypoint: [sh, -c, %q], deploy: {mode: replicated-job, restart_policy: {delay: 1s}}}
volumes: {data: }
`, yearly, migration))
	}
	url, credentials := f.ServeHTTPS(t)
	push("true")
	f.Sh(t, fmt.Sprintf("skep git add shop %s%s; mv %s %[3]s.away", url, credentials, s.location))
	commit := push("true 2")
	f.WantFailure(t, "skep git sync shop", "nothing was deployed", "`skep git sync shop --skip-backup`")
	f.Want(t, "skep git sync shop --skip-backup", "is skipped", "runs "+commit)
	f.Sh(t, fmt.Sprintf("mv %s.away %[1]s", s.location))
	push("false")
	f.WantFailure(t, "skep git sync shop", "made backup", "skep volume restore shop_db --backup ")
}

// largeStack returns a file of more than 1 MiB. Its migration writes its version to the database's volume.
func largeStack(node string) string {
	file := fmt.Sprintf(`
volumes: {data: }
services:
  db:
    image: IMAGE
    volumes: ["data:/data"]
    deploy:
      placement: {constraints: [node.hostname==%s]}
      labels: {skep.backup: %q, skep.backup.before-deploy: "true", skep.backup.before: ": >/tmp/began; sleep 5"}
  migrate:
    image: IMAGE
    entrypoint: [sh, -c, 'echo $V >>/data/schema']
    volumes: ["data:/data"]
    depends_on: [db]
    deploy: {mode: replicated-job}
  web:
    image: IMAGE
    environment: {V: $V}
    depends_on: {migrate: {condition: service_completed_successfully}}
`, node, yearly)
	for i := range 20 {
		file += fmt.Sprintf("  idle%d: {image: IMAGE, environment: {V: $V, TEXT: %s}, deploy: {replicas: 0}}\n", i, strings.Repeat("x", 55<<10))
	}
	return file
}

// TestBackupBeforeLargeStack kills the client and the leader during the backup. Then it restores that backup, after which
// the same files run their migration again.
func TestBackupBeforeLargeStack(t *testing.T) {
	harness.SkipUnlessFull(t)
	s := newBackupSwarm(t, 3, 0)
	leader, err := s.Leader(t, "m1")
	if err != nil {
		t.Fatal(err)
	}
	other := slices.DeleteFunc(s.ByRole("manager"), func(name string) bool { return name == leader })[0]
	f := harness.NewForge(t, &harness.Example{Swarm: s.Swarm, Dir: t.TempDir()}, s.NewExternalHost(t))
	f.Write(t, "compose.yaml", largeStack(other))
	onOther := "export SKEP_HOST=unix://" + s.Node(t, other).Socket + "\n"
	const deploy, schema = "skep deploy --name shop --wait --resolve-image never", "skep exec shop_db cat /data/schema | xargs"
	f.Sh(t, onOther+"V=1 "+deploy)

	f.Sh(t, onOther+"V=2 "+deploy+` >output 2>&1 &
		for _ in $(seq 300); do skep exec shop_db cat /tmp/began && kill -KILL $! && exit; sleep 0.2; done; cat output; exit 1`)
	s.Dev(t, "kill", leader)
	var record string
	harness.Eventually(t, 3*time.Minute, "the deployment has succeeded", func() (err error) {
		record, err = s.Skep(t, other, "deployments", "shop", "last")
		if err != nil || !strings.Contains(record, ": deployed after") {
			return harness.Unexpected(record, err)
		}
		return nil
	})
	f.Want(t, onOther+schema+"; skep exec shop_web sh -c 'echo web $V'", "1 2\nweb 2")
	backup := regexp.MustCompile(`before it: backup (\w+)`).FindStringSubmatch(record)
	if backup == nil {
		t.Fatalf("the deployment has no backup:\n%s", record)
	}

	s.Dev(t, "start", leader)
	f.Want(t, onOther+"skep volume restore shop_db --backup "+backup[1]+"; skep status", "migration shop_migrate")
	f.Want(t, onOther+"V=2 "+deploy+"; "+schema, "shop_migrate runs again", "\n1 2\n")
	if out := f.Sh(t, onOther+"skep status"); strings.Contains(out, "shop_migrate:") {
		t.Errorf("the problem has not ended:\n%s", out)
	}
}
