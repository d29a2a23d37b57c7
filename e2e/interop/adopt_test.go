package interop

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// shopFiles has PostgreSQL, and a writer that logs the number of each acknowledged row. While the database
// runs, it logs an ID of its start ten times a second.
const shopFiles = `
services:
  db:
    image: skep.example/shop-postgres:15
    restart: always
    environment: {POSTGRES_DB: shop, POSTGRES_PASSWORD_FILE: /run/secrets/password}
    secrets: [password]
    entrypoint:
      - sh
      - -c
      - |
        id=$$(cat /proc/sys/kernel/random/uuid)
        while sleep 0.1; do echo $$id >>/log/servers; done &
        exec /usr/local/bin/entrypoint postgres
    volumes: [data:/var/lib/postgresql/data, ./log:/log]
    healthcheck: {test: [CMD, pg_isready, -h, 127.0.0.1], interval: 1s, retries: 100}
  writer:
    image: skep.example/shop-postgres:15
    restart: always
    depends_on: {db: {condition: service_healthy}}
    environment: {PGHOST: db, PGUSER: postgres, PGPASSWORD: "${PASSWORD}", PGCONNECT_TIMEOUT: 2}
    volumes: [./log:/log]
    entrypoint:
      - sh
      - -c
      - |
        trap exit INT
        while sleep 0.1; do
          n=$$(($$(wc -l </log/acknowledged) + 1))
          psql -qc "create table if not exists t (n int primary key); insert into t values ($$n) on conflict do nothing" shop &&
            echo $$n >>/log/acknowledged
        done
secrets:
  password: {file: password.txt}
volumes:
  data:
`

const (
	copyShop = "--project shop --discard writer:/var/lib/postgresql/data" // the volume that its image declares
	moveShop = copyShop + " --stop-source --start"
	shopBack = "--project shop --back"
)

func startShop(t *testing.T) *composeHost {
	t.Helper()
	h := newComposeHost(t, 0)
	images := strings.TrimSpace(harness.Run(t, "../../tools/shop-images.sh"))
	h.s.Docker(t, "d1", "load", "-i", filepath.Join(images, "images.tar"))
	for name, text := range map[string]string{
		"compose.yaml": shopFiles, ".env": "PASSWORD=hush\n", "password.txt": "hush", "log/acknowledged": "", "log/servers": "",
	} {
		h.write(t, "shop/"+name, text)
	}
	h.compose(t, "shop", "up", "--detach")
	h.wantRows(t, "d1")
	return h
}

// wantRows waits until the writer makes progress, and checks that only one engine runs the shop, with all acknowledged rows.
func (h *composeHost) wantRows(t *testing.T, node string) {
	t.Helper()
	acknowledged := func() int { return strings.Count(h.read(t, "shop/log/acknowledged"), "\n") }
	n := acknowledged() + 5
	harness.Eventually(t, 2*time.Minute, "the writer writes on "+node, func() error {
		if now := acknowledged(); now < n {
			return fmt.Errorf("%d rows, want %d", now, n)
		}
		return nil
	})
	other := map[string]string{"d1": "m1", "m1": "d1"}[node]
	if names := h.running(t, other); names != "" {
		t.Fatalf("%s runs %s", other, names)
	}
	db := h.s.Docker(t, node, "ps", "--quiet", "--filter", "name=shop.db")
	if got := h.s.Docker(t, node, "exec", db, "psql", "-Atc", fmt.Sprint("select count(*) from t where n <= ", n), "shop"); got != strconv.Itoa(n) {
		t.Fatalf("%s has %s of the first %d acknowledged rows", node, got, n)
	}
	servers := slices.Compact(strings.Fields(h.read(t, "shop/log/servers")))
	if len(servers) == 0 || len(slices.Compact(slices.Sorted(slices.Values(servers)))) < len(servers) {
		t.Fatalf("the logs of these servers must not overlap: %s", servers)
	}
}

// TestAdoptProject moves a database under load to Skep and back, as docs/guide/from-compose.md describes.
func TestAdoptProject(t *testing.T) {
	h := startShop(t)
	h.importing(t, "--dry-run", "--project shop")
	h.importing(t, copyShop, "still runs on Docker")
	h.wantRows(t, "d1")
	h.importing(t, moveShop, "of downtime")
	h.wantRows(t, "m1")

	tasks := h.running(t, "m1")
	if out := h.importing(t, moveShop+" --json"); !json.Valid([]byte(out)) {
		t.Errorf("--json prints %s", out)
	}
	out, err := harness.Try(t, time.Minute, harness.SkepBinary(t), "-H", "unix://"+h.s.Node(t, "m1").Socket, "deploy", "--name", "other",
		filepath.Join(h.dir, "shop/compose.yaml"))
	if err == nil || !strings.Contains(out, "add --name shop") {
		t.Fatalf("a deployment under another name: %v\n%s", err, out)
	}
	out = h.deploy(t, "shop", "--name", "shop")
	if now := h.running(t, "m1"); now != tasks {
		t.Errorf("repeating the command and deploying the files has replaced\n%s\nwith\n%s\n%s", tasks, now, out)
	}
	h.reboot(t)
	h.wantRows(t, "m1")

	h.importing(t, shopBack, "its former data is in")
	h.wantRows(t, "d1")
	h.importing(t, shopBack)
	h.reboot(t)
	h.wantRows(t, "d1")
	h.importing(t, moveShop)
	h.wantRows(t, "m1")
}

// TestAdoptInterrupted kills the command after each step, and then repeats it or turns around.
func TestAdoptInterrupted(t *testing.T) {
	h := startShop(t)
	there := []string{
		"copied image", "copied the bulk", "stopped container shop-writer", "stopped container shop-db", "copied the last changes",
		"created service shop_db",
	}
	back := []string{"copied the bulk", "removed service", "gave volume", "started container shop-db"}
	for _, step := range there {
		t.Log("back after", step)
		h.killAt(t, moveShop, step)
		h.importing(t, shopBack)
		h.wantRows(t, "d1")
	}
	for i, step := range there[1:] {
		t.Log("on after", step)
		h.killAt(t, moveShop, step)
		if i%2 == 1 {
			h.reboot(t)
		}
		h.importing(t, moveShop)
		h.wantRows(t, "m1")
		h.killAt(t, shopBack, back[i%len(back)])
		h.importing(t, shopBack)
		h.wantRows(t, "d1")
	}
	for _, step := range back {
		t.Log("to Skep again after", step)
		h.importing(t, moveShop)
		h.wantRows(t, "m1")
		h.killAt(t, shopBack, step)
		if out, err := harness.Try(t, 5*time.Minute, harness.SkepBinary(t), h.importArgs(t, moveShop)...); err == nil {
			h.wantRows(t, "m1")
		} else if !strings.Contains(out, "has not passed its health check yet") { // Docker has only just started the container
			wantTexts(t, out, "--back")
		}
		h.importing(t, shopBack)
		h.wantRows(t, "d1")
	}
}

// TestAdoptSharedNetwork adopts two projects that share a network into a swarm of two nodes. One has an anonymous volume, a
// built image, a tag that has moved and a variable that has changed.
func TestAdoptSharedNetwork(t *testing.T) {
	h := newComposeHost(t, 1)
	const blog = `
services:
  web:
    image: skep.test/blog
    command: [serve]
    environment: {TITLE: "${TITLE}"}
    networks: [edge]
    volumes: [%s]
  built:
    build: .
    command: [serve]
    networks: [edge]
networks: {edge: {external: true}}
volumes: {posts: }
`
	h.write(t, "blog/compose.yaml", fmt.Sprintf(blog, "/posts"))
	h.write(t, "blog/.env", "TITLE=private-title\n")
	h.write(t, "blog/Dockerfile", "FROM "+testimage.V1+"\nENV BUILT=later\n")
	h.write(t, "proxy/compose.yaml", `
services:
  proxy:
    image: `+testimage.V1+`
    command: [serve]
    ports: ["8080:80"]
    volumes: [/var/run/docker.sock:/var/run/docker.sock]
networks: {default: {name: edge}}
`)
	h.s.Docker(t, "d1", "tag", testimage.V1, "skep.test/blog")
	h.s.Docker(t, "d1", "tag", testimage.V1, "blog-built")
	h.compose(t, "proxy", "up", "--detach")
	h.compose(t, "blog", "up", "--detach", "--no-build")
	h.refused(t, "--project blog --project proxy --stop-source --start", "that is empty, but may get files")
	h.s.Docker(t, "d1", "exec", "blog-web-1", "sh", "-c", "echo first >/posts/1")
	h.s.Docker(t, "d1", "commit", "--change", "ENV NEWER=yes", "blog-built-1", "skep.test/blog")

	const both = "--project blog --project proxy"
	h.refused(t, "--project shop", "choose from blog, proxy")
	h.refused(t, "--project blog --stop-source --start", "--project proxy", "add `web-posts:/posts`", "--discard web:/posts")
	h.write(t, "blog/compose.yaml", fmt.Sprintf(blog, "posts:/posts"))
	h.write(t, "blog/.env", "TITLE=other\n")
	h.refused(t, both+" --stop-source --start", "another value of TITLE")
	h.write(t, "blog/.env", "TITLE=private-title\n")
	if out := h.importing(t, both+" --stop-source --start", "Docker has a newer one"); strings.Contains(out, "private-title") {
		t.Error("the output has the value of a variable")
	}

	const look = `cat /posts/1 && echo "$TITLE$NEWER" && echo second >/posts/2`
	if got := execTask(t, h.s, "m1", "blog_web", look); got != "first\nprivate-title" {
		t.Errorf("blog_web has %q", got)
	}
	execTask(t, h.s, "m1", "proxy_proxy", "wget -qO- http://web/ && wget -qO- http://blog-built-1/")
	if out, err := fetchOn(t, h.s, "m1", "http://"+h.s.Node(t, "m1").Addr+":8080/"); err != nil {
		t.Errorf("the published port: %v\n%s", err, out)
	}
	tasks := h.running(t, "m1")
	h.deploy(t, "proxy")
	mounts := h.s.Docker(t, "m1", "service", "inspect", "--format", "{{.Spec.TaskTemplate.ContainerSpec.Mounts}}", "proxy_proxy")
	if now := h.running(t, "m1"); now != tasks || !strings.Contains(mounts, h.s.Node(t, "m1").Socket) {
		t.Errorf("after a deployment, the proxy mounts %s, and the tasks are\n%s\ninstead of\n%s", mounts, now, tasks)
	}

	h.importing(t, both+" --back")
	if got := h.s.Docker(t, "d1", "exec", "blog-web-1", "cat", "/posts/1", "/posts/2"); got != "first\nsecond" {
		t.Errorf("back on Docker, the anonymous volume has %q", got)
	}
}

// TestAdoptDowntime measures how long the writer is interrupted if the volume has 5 GiB of idle files.
func TestAdoptDowntime(t *testing.T) {
	h := startShop(t)
	h.s.Docker(t, "d1", "exec", "shop-db-1", "sh", "-c", `cd "$PGDATA" && mkdir idle && head -c 1m /dev/urandom >idle/0 && `+
		`for i in $(seq 5119); do cp idle/0 idle/$i; done && sync`)
	for _, step := range []struct{ flags, node string }{{moveShop, "m1"}, {shopBack, "d1"}} {
		stop, began := h.watchWriter(t), time.Now()
		out := h.importing(t, step.flags)
		took := time.Since(began)
		h.wantRows(t, step.node)
		gap := stop()
		t.Logf("%s: the command took %s and reported %s; the longest time between two rows was %s", step.flags, took.Round(time.Second),
			regexp.MustCompile(`[\d.]+ s of downtime`).FindString(out), gap.Round(100*time.Millisecond))
		if gap > 30*time.Second { // twice the aim, for slow machines
			t.Errorf("%s: down for %s", step.flags, gap)
		}
	}
}

// watchWriter returns a function that ends the watch, and returns the longest time without an acknowledged row.
func (h *composeHost) watchWriter(t *testing.T) (stop func() time.Duration) {
	t.Helper()
	done, result := make(chan struct{}), make(chan time.Duration, 1)
	go func() {
		var longest time.Duration
		for {
			select {
			case <-done:
				result <- longest
				return
			case <-t.Context().Done():
				return
			case <-time.After(50 * time.Millisecond):
			}
			if info, err := os.Stat(filepath.Join(h.dir, "shop/log/acknowledged")); err == nil {
				longest = max(longest, time.Since(info.ModTime()))
			}
		}
	}()
	return func() time.Duration {
		close(done)
		return <-result
	}
}
