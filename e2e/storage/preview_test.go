package storage

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

// previewedShop runs the application of examples/webapp with one password, a volume with a fixed name, and a directory.
const previewedShop = `
name: shop
x-app: &app
  build: .
  secrets: [db_admin_password]
  volumes: ["UPLOADS:/uploads"]
services:
  web:
    <<: *app
    depends_on: {migrate: {condition: service_completed_successfully}}
    deploy: {labels: {skep.https: "${APP_HOST}=8000", skep.ready: "http://:8000/health"}}
  cleanup:
    <<: *app
    command: [python3, tasks.py, clean]
    deploy: {mode: replicated-job, labels: {skep.schedule: "30 3 1 1 *"}}
  migrate:
    build: .
    command: [python3, tasks.py, migrate]
    secrets: [db_admin_password]
    depends_on: {db: {condition: service_healthy}}
    deploy: {mode: replicated-job}
  db:
    image: postgres:15
    pull_policy: missing
    environment: {POSTGRES_DB: app, POSTGRES_PASSWORD: "${DB_PASSWORD:?}"}
    volumes: ["db:/var/lib/postgresql/data"]
    healthcheck: {test: [CMD, pg_isready, --host, 127.0.0.1], interval: 2s, start_period: 5m, start_interval: 1s}
    stop_signal: SIGINT
secrets: {db_admin_password: {environment: DB_PASSWORD}}
volumes: {db: {name: postgres-data}}
`

// TestPreviewWithData runs the manual's recipe for previews as the user of CI, while production takes uploads.
func TestPreviewWithData(t *testing.T) {
	harness.SkipUnlessFull(t)
	const page, site, preview = "docs/use/git.md", "https://shop.localhost/", "https://pr12.preview.localhost/"
	needPrograms(t, "restic")
	s, uploads, home := harness.NewSwarm(t, 1, 0).NewWebApp(t), t.TempDir(), t.TempDir()
	s.Replacer = strings.NewReplacer("example.com", "localhost", "-o preview.", "-o "+home+"/preview.")
	manual, err := os.ReadFile("../../" + page)
	if err != nil {
		t.Fatal(err)
	}
	override := regexp.MustCompile("(?s)## The password of a preview\n.*?```yaml\n(.*?)```").FindStringSubmatch(string(manual))
	for name, text := range map[string]string{"compose.yaml": strings.Replace(previewedShop, "UPLOADS", uploads, 1), "preview.yaml": override[1]} {
		if err := os.WriteFile(filepath.Join(s.Dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	s.Sh(t, fmt.Sprintf(`chmod 777 %s; sed -i 's/secret("db_login").split(":", 1)/"postgres", secret("db_admin_password")/' database.py
		skep https enable; skep env set shop APP_HOST=shop.localhost DB_PASSWORD=of-production; skep deploy
		skep volume target add nas %s --all -o %s/recovery.key`, uploads, t.TempDir(), home))
	s.WantPage(t, site, `"uploads":0`)
	client := s.Client(t)
	upload := func(url, content string) (id string) {
		response, err := harness.Body(client.Post(url+"uploads", "text/plain", strings.NewReader(content)))
		if err != nil {
			t.Error(err)
		}
		return regexp.MustCompile(`\d+`).FindString(response)
	}
	upload(site, "production 1")
	s.Sh(t, "skep backup now")

	count, done := 1, make(chan struct{})
	var visitor sync.WaitGroup
	visitor.Go(func() {
		for {
			select {
			case <-done:
				return
			case <-time.After(500 * time.Millisecond):
				count++
				upload(site, fmt.Sprint("production ", count))
			}
		}
	})
	stop := sync.OnceFunc(func() { close(done); visitor.Wait() })
	defer stop()

	s.Sh(t, s.Commands(t, page, "Preparing previews"))
	job := fmt.Sprintf(`skep() { NO_PROXY='*' nsenter --net=%s skep --host %s/preview.dockercontext "$@"; }; PR=12; PREVIEW_PASSWORD="it's-of-ci"
		for _ in {1..100}; do skep whoami >/dev/null 2>&1 && break; sleep 0.2; done
		`, s.Visitor.NetNS, home)
	create := job + s.Commands(t, page, "Deploying a preview")
	s.Sh(t, "skep disallow backups shop --stack preview")
	if out, err := s.Try(t, create); err == nil || !strings.Contains(out, "`skep allow backups shop --stack preview`") {
		t.Fatalf("the copy needs no grant: %v", err)
	}
	s.Sh(t, "skep allow backups shop --stack preview")
	if out := wantOutput(t, s.Example, create, "route "+strings.TrimSuffix(preview, "/"), "starts paused"); strings.Contains(out, "APP_HOST") {
		t.Error("the user sees the variables of production")
	}
	s.WantPage(t, preview, `"uploads":1`)
	s.WantPage(t, preview+"uploads/1", "production 1")
	id := upload(preview, "of the preview")
	wantOutput(t, s.Example, create, "keeps its data")
	s.WantPage(t, preview+"uploads/"+id, "of the preview")
	wantOutput(t, s.Example, job+"fails skep exec shop_db true; fails skep volume restore shop_db; fails skep rm shop --purge --yes")
	s.WantProblem(t, "m1", time.Minute)
	s.Sh(t, job+s.Commands(t, page, "Removing a preview"))

	stop()
	s.WantPage(t, site, fmt.Sprintf(`"uploads":%d}`, count))
	for n := 1; n <= count; n++ {
		if content, err := os.ReadFile(fmt.Sprint(uploads, "/", n)); err != nil || string(content) != fmt.Sprint("production ", n) {
			t.Errorf("upload %d of production is %q: %v", n, content, err)
		}
	}
	if files, err := os.ReadDir(uploads); err != nil || len(files) != count {
		t.Errorf("production has %d files for %d uploads: %v", len(files), count, err)
	}
	const lists = "skep ls; skep --json volume ls; skep env ls; skep status; for k in volume secret config network; do docker $k ls; done"
	if strings.Contains(s.Sh(t, lists), "preview_pr12") {
		t.Error("something of the preview remains")
	}
	if strings.Contains(s.Sh(t, "curl -s --unix-socket ${SKEP_HOST#unix://} http://skep/skep/v1/stack-copies/preview_pr12"), "shop") {
		t.Error("the name of the preview still belongs to a copy")
	}
}
