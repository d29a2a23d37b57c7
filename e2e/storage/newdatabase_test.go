package storage

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// newDatabases has two databases whose images only expose their ports. Like the official images, each first runs a
// temporary server without TCP, which passes the health check: the command fails if it does not.
const newDatabases = `
x-check: &check {interval: 30s, retries: 1}
services:
  postgres:
    image: ${POSTGRES_IMAGE}
    environment: {POSTGRES_PASSWORD: secret, POSTGRES_DB: app}
    volumes: ["postgres:/var/lib/postgresql/data"]
    healthcheck: {<<: *check, test: [CMD, pg_isready, -U, postgres]}
    entrypoint: [sh, -ec]
    command:
      - |
        /usr/local/bin/entrypoint postgres -c listen_addresses= &
        until pg_isready -U postgres; do kill -0 $$!; sleep 0.1; done
        sleep 4; pg_isready -U postgres
        psql app -c 'CREATE TABLE initialized ()'
        pg_ctl stop --mode fast
        (until netstat -ltn | grep -q :5432; do sleep 0.05; done; echo listens) &
        exec postgres
  mariadb:
    image: ${MARIADB_IMAGE}
    environment: {MARIADB_ROOT_PASSWORD: secret, MARIADB_DATABASE: app, MARIADB_USER: app, MARIADB_PASSWORD: secret}
    volumes: ["mariadb:/var/lib/mysql"]
    healthcheck: {<<: *check, test: [CMD, mariadb-admin, ping]}
    entrypoint: [sh, -ec]
    command:
      - |
        docker-entrypoint.sh mariadbd --skip-networking &
        until mariadb-admin ping 2>/dev/null; do kill -0 $$!; sleep 0.1; done
        sleep 4; mariadb-admin ping
        mariadb -psecret app -e 'CREATE TABLE initialized (n int)'
        kill $$!; wait
        (until netstat -ltn | grep -q :3306; do sleep 0.05; done; echo listens) &
        exec mariadbd --user=mysql
  migrate-postgres:
    image: ${POSTGRES_IMAGE}
    restart: "no"
    environment: {PGPASSWORD: secret}
    command: [psql, -h, postgres, app, -c, "ALTER TABLE initialized RENAME TO migrated"]
    depends_on: {postgres: {condition: service_healthy}}
  migrate-mariadb:
    image: ${MARIADB_IMAGE}
    restart: "no"
    command: [mariadb, -h, mariadb, -uapp, -psecret, app, -e, "RENAME TABLE initialized TO migrated"]
    depends_on: {mariadb: {condition: service_healthy}}
  app:
    image: ${MARIADB_IMAGE}
    command: [sleep, "1000"]
    depends_on:
      migrate-postgres: {condition: service_completed_successfully}
      migrate-mariadb: {condition: service_completed_successfully}
volumes: {postgres: , mariadb: }
`

// TestMigrationWaitsForNewDB deploys databases on empty volumes. Their migrations have one attempt, which fails if
// it is too early. The databases must not wait for the interval of their health checks either.
func TestMigrationWaitsForNewDB(t *testing.T) {
	harness.SkipUnlessFull(t)
	s := &harness.Example{Swarm: harness.NewSwarm(t, 1, 0), Dir: t.TempDir()}
	for _, script := range []string{"shop", "wordpress"} {
		images := strings.TrimSpace(harness.Run(t, "../../tools/"+script+"-images.sh"))
		s.Sh(t, fmt.Sprintf("skep load '%s/images.tar'; cat '%[1]s/images.env' >>.env", images))
	}
	s.Sh(t, "cat >compose.yaml <<'END'"+newDatabases+"END\nCOMPOSE_PROJECT_NAME=new skep deploy --wait --resolve-image never")
	s.Sh(t, `skep exec new_postgres psql app -c 'TABLE migrated'; skep exec new_mariadb mariadb -psecret app -e 'SELECT * FROM migrated'`)
	for _, db := range []string{"postgres", "mariadb"} {
		// The times at which the container started, listened and counted as running, in milliseconds.
		out := s.Sh(t, fmt.Sprintf(`task=$(docker service ps -q new_%s); container=$(docker ps -qf name=new_%[1]s)
			for at in "$(docker inspect -f '{{.State.StartedAt}}' $container)" "$(docker logs -t $container 2>&1 | sed -n 's/ listens$//p')" \
				"$(docker inspect -f '{{json .Status.Timestamp}}' $task | tr -d '"')"; do date -d "$at" +%%s%%3N; done`, db))
		var started, listened, ran int64
		if _, err := fmt.Sscan(out, &started, &listened, &ran); err != nil {
			t.Fatal(err)
		}
		total, late := time.Duration(ran-started)*time.Millisecond, time.Duration(ran-listened)*time.Millisecond
		t.Logf("%s ran %s after its start, and %s after it listened", db, total, late)
		if late < -time.Second || late > 5*time.Second {
			t.Errorf("%s counted as running %s after it listened", db, late)
		}
	}
}
