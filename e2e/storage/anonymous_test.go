package storage

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// TestAnonymousVolumes has an image with a VOLUME that its tasks write to, and one with its own files.
func TestAnonymousVolumes(t *testing.T) {
	t.Parallel()
	s := &harness.Example{Swarm: harness.NewSwarm(t, 1, 0), Dir: t.TempDir()}
	s.LoadImages(t)
	s.Sh(t, `docker export -o root.tar "$(docker create `+testimage.V1+` serve)"; mkdir code
		for v in 1 2 3 4; do
			printf v$v >code/version; cp root.tar new.tar; tar -rf new.tar code
			docker import -c 'ENV PATH=/bin' -c 'VOLUME /notes /code' new.tar skep.test/notes:$v
		done`)
	p := s.NewProject(t, "shop", "")
	write := func(version int, order string) {
		p.Write(t, "compose.yaml", fmt.Sprintf(`
services:
  app:
    image: skep.test/notes:%d
    init: true
    command: [sleep, "1000"]
    deploy: {update_config: {monitor: 100ms, order: %s}, restart_policy: {delay: 100ms}}
`, version, order))
	}

	t.Log("with start-first, the volumes stay anonymous; without it, the next task takes the files over")
	write(1, "start-first")
	p.Must(t, "", harness.DeployAndWait)
	s.ExecInTask(t, "m1", "shop_app", "sh", "-c", "printf note >/notes/a")
	write(1, "stop-first")
	p.Must(t, "", harness.DeployAndWait)
	p.WantFiles(t, "app", "notev1", "/notes/a", "/code/version")
	p.Must(t, "", harness.DeployAndWait, "unchanged service shop_app")

	t.Log("a crash")
	crashed := p.TaskID(t, "app")
	s.Sh(t, "docker kill $(docker ps -q -f name=shop_app)")
	harness.Eventually(t, time.Minute, "the task is replaced", func() error {
		if id := p.TaskID(t, "app"); id == crashed {
			return harness.Unexpected(id, nil)
		}
		return nil
	})
	p.WantFiles(t, "app", "notev1", "/notes/a", "/code/version")

	t.Log("a new image asks once, and only about what tasks have written")
	write(2, "stop-first")
	out, err := p.Skep(t, "", strings.Fields(harness.DeployAndWait)...)
	if err == nil || !strings.Contains(out, "anonymous volume at /notes") || strings.Contains(out, "/code") {
		t.Fatalf("the deployment must ask about /notes: %v\n%s", err, out)
	}
	p.Must(t, "", harness.DeployAndWait+" --accept")
	p.WantFiles(t, "app", "notev2", "/notes/a", "/code/version")
	p.Must(t, "", harness.DeployAndWait, "unchanged service shop_app")
	write(3, "stop-first")
	p.Must(t, "", harness.DeployAndWait)
	p.WantFiles(t, "app", "notev3", "/notes/a", "/code/version")

	t.Log("after a dismissal, only a new image starts fresh")
	p.Must(t, "", "volume dismiss --fresh shop_app", "/notes")
	p.Must(t, "", harness.DeployAndWait, "unchanged service shop_app")
	write(4, "stop-first")
	p.Must(t, "", harness.DeployAndWait, "starts without them")
	s.Sh(t, "skep exec shop_app sh -c 'test ! -e /notes/a' </dev/null; skep status --check")
}

// TestDatabaseBesideEmptyVolume has a program that writes to its container, so that its volume stays empty.
func TestDatabaseBesideEmptyVolume(t *testing.T) {
	t.Parallel()
	s := harness.NewSwarm(t, 1, 0)
	s.LoadImages(t)
	compose := `
services:
  db: {image: "` + testimage.V1 + `", command: [serve], environment: [RELEASE=1], volumes: ["data:/db"], deploy: {update_config: {monitor: 100ms}}}
volumes: {data: }
`
	p := s.NewProject(t, "shop", compose)
	p.Must(t, "", harness.DeployAndWait)
	p.Write(t, "compose.yaml", strings.Replace(compose, "=1", "=2", 1))
	s.ExecInTask(t, "m1", "shop_db", "sh", "-c", "mkdir -p /app /tmp; printf cached >/tmp/cache.db; printf small >/app/pid")
	if out, err := p.Skep(t, "", "deploy", "--resolve-image", "never", "--plan"); strings.Contains(out, "own file system") {
		t.Fatalf("temporary and small files need consent: %v\n%s", err, out)
	}
	s.ExecInTask(t, "m1", "shop_db", "sh", "-c", "printf orders >/app/shop.db")
	if out, err := p.Skep(t, "", strings.Fields(harness.DeployAndWait)...); err == nil || !strings.Contains(out, "--accept") {
		t.Fatalf("the deployment did not need consent: %v\n%s", err, out)
	}
	p.WantFiles(t, "db", "orders", "/app/shop.db")
	s.WantProblem(t, "m1", time.Minute, "meant to be mounted at /app")
	p.Must(t, "", "volume dismiss shop_db", "own file systems")
	p.Must(t, "", harness.DeployAndWait)
}

// TestLostServerWithImageVolume runs PostgreSQL with nothing but the VOLUME of its image.
func TestLostServerWithImageVolume(t *testing.T) {
	s := newLostSwarm(t, 1)
	images := strings.TrimSpace(harness.Run(t, "../../tools/shop-images.sh"))
	s.Sh(t, fmt.Sprintf(`skep load '%s/images.tar'; cp '%[1]s/images.env' .env; mkdir target; cat >compose.yaml <<'END'
name: shop
services:
  db:
    image: ${POSTGRES_IMAGE}
    environment: {POSTGRES_PASSWORD: secret, POSTGRES_DB: shop, RELEASE: "${RELEASE}"}
    healthcheck: {test: [CMD, pg_isready, -h, 127.0.0.1, -U, postgres], interval: 1s, retries: 60}
END`, images))
	const deploy, sql = "skep deploy --resolve-image never", "skep exec shop_db </dev/null psql -U postgres shop -Atc "
	rows := 0
	survives := func(what string, event func()) {
		t.Helper()
		t.Log(what)
		rows++
		s.Sh(t, sql+"'INSERT INTO orders DEFAULT VALUES'")
		before := strings.TrimSpace(s.Sh(t, sql+"'SELECT pg_postmaster_start_time()'"))
		event()
		s.eventually(t, sql+`"SELECT pg_postmaster_start_time() > '`+before+`'" | grep -x t`)
		s.want(t, sql+"'SELECT count(*) FROM orders'", fmt.Sprintf("^%d$", rows))
	}
	s.Sh(t, "skep drain m1; RELEASE=1 "+deploy+"; docker node update --availability active m1; "+sql+"'CREATE TABLE orders ()'")

	survives("a drain", func() { s.Sh(t, "skep drain w1; skep nodes rm --force --yes w1") })
	survives("a crash", func() { s.Sh(t, "docker kill $(docker ps -q -f name=shop_db)") })
	survives("a release", func() { s.Sh(t, "RELEASE=2 "+deploy) })
	survives("a reboot", func() {
		s.Dev(t, "kill", "m1", "--containers")
		s.Dev(t, "start", "m1")
		s.Refresh(t)
	})
	survives("the loss of the server", func() {
		s.Sh(t, `skep volume target add nas "$PWD/target" -o recovery.key --all; skep backup now --all`)
		s.lose(t, []string{"m1"}, nil)
		s.Sh(t, "docker swarm init --advertise-addr "+s.Node(t, "m1").Addr)
		s.want(t, `skep backup restore --from "$PWD/target" -i recovery.key --alone --yes`, `^shop_db +running`)
	})
	s.want(t, "RELEASE=2 "+deploy, "unchanged service shop_db")
}

// TestAnonymousVolumeFailsOver has a replica on each node, and gives one node up.
func TestAnonymousVolumeFailsOver(t *testing.T) {
	s := newLostSwarm(t, 1)
	s.LoadImages(t)
	s.Sh(t, `cat >compose.yaml <<END
name: shop
services:
  cache: {image: `+testimage.V1+`, volumes: [/data], deploy: {replicas: 2}}
  agent: {image: `+testimage.V1+`, volumes: [/state], deploy: {mode: global}}
END
		skep deploy --resolve-image never
		for slot in 1 2; do skep exec shop_cache.$slot sh -c "printf slot$slot >/data/a" </dev/null; done
		skep run --no-entrypoint shop_cache -- cat /data/a </dev/null | grep slot; skep status --check`)
	s.want(t, "skep volume ls", `^shop_cache.data.1 .* home `, `^shop_cache.data.2 .* home `, `^shop_cache.data.. +w1 `)

	s.Dev(t, "kill", "w1", "--containers")
	s.eventually(t, "docker service ps --no-trunc shop_cache | grep 'ten minutes to return'")
	s.Sh(t, "docker node update --availability drain w1")
	s.eventually(t, `test "$(docker ps -q -f name=shop_cache | wc -l)" = 2`)
	s.eventually(t, "{ skep status || true; } | grep 'shop_cache.data.*w1'")
	s.want(t, "skep volume dismiss shop_cache", "on node w1")
	s.want(t, "skep volume ls", `^shop_cache.data.. +w1 +unused`)
}
