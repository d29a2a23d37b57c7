package ui

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/skep-dev/skep/e2e/harness"
)

// fullShop gives examples/shop the features that it does not use itself, so that every view has content.
const fullShop = `
services:
  web:
    deploy:
      replicas: 3
      labels: {skep.scale: "3..6, cpus=1", skep.canary: "1"}
      resources: {reservations: {cpus: "0.1", memory: 64M}}
  db:
    deploy:
      labels: {skep.backup: "0 3 * * *"}
      placement: {constraints: [node.role==worker]}
  report:
    image: ${POSTGRES_IMAGE}
    command: [pg_isready, --host, db]
    deploy:
      mode: replicated-job
      replicas: 0
      labels: {skep.schedule: "0 6 * * *"}
  worker:
    image: ${PYTHON_IMAGE}
    command: [python3, -u, /worker.py]
    configs: [{source: worker, target: /worker.py}]
    ports: ["9100:9100"]
    stop_signal: SIGKILL
    deploy:
      replicas: 2
      placement: {constraints: [node.role==manager]} # the test kills the worker
configs:
  worker: {file: worker.py}
`

// workerProgram logs in the formats that the log viewer recognizes. The markup in it must stay text.
const workerProgram = `import itertools, json, time

for n in itertools.count(1000):
    print(json.dumps({"level": "info", "msg": "invoice sent", "order": n, "customer": {"id": n % 7, "country": "NL"}}))
    if n % 3 == 0:
        print(f"WARN \x1b[33mretrying\x1b[0m order \x1b[1;36m{n}\x1b[0m: the mail server is busy")
    if n % 5 == 0:
        print(f"level=error order={n} msg='payment declined by <billing@shop.example>'")
    time.sleep(3)
`

// shopViews are all views, by the names of their screenshots, with a text that each has in every state.
var shopViews = [][3]string{
	{"overview", "overview", "Recent events"},
	{"stacks", "stacks", "shop.localhost"},
	{"stack", "stack?name=shop", "9100 → 9100/tcp"},
	{"services", "services", "shop_worker"},
	{"service", "service?name=shop_web", "Autoscaling"},
	{"database", "service?name=shop_db", "Revisions"},
	{"compare", "compare?name=shop_web", "From revision"},
	{"jobs", "jobs", "Run 1 succeeded"},
	{"job", "service?name=shop_report", "Succeeded"},
	{"routes", "routes", "Local authority"},
	{"route", "route?name=shop.localhost", "Ready tasks"},
	{"nodes", "nodes", "free"},
	{"map", "nodes?view=map", "running"},
	{"usage", "load", "Memory"},
	{"node", "node?name=w1", "Certificate expires"},
	{"volumes", "volumes", "shop_data"},
	{"volume", "volume?name=shop_db.1", "Last restore test"},
	{"networks", "networks", "shop_default"},
	{"images", "images", "Images on this manager"},
	{"secrets", "secrets", "shop_db_password"},
	{"config", "config?name=CONFIG", "<billing@shop.example>"},
	{"logsources", "logs", "shop_web"},
	{"logs", "logs?name=shop_worker", "invoice sent"},
	{"events", "events", "shop_web"},
	{"teams", "teams", "retail"},
	{"audit", "changes", "Done"},
	{"search", "search?q=shop", "Secret"},
}

// shopUI is examples/shop with a browser.
type shopUI struct {
	*harness.Project
	*tab

	base, config string
}

// TestShopViews checks every view of examples/shop while it is healthy, updating and broken, and operates it through the
// web UI. `make screenshots` takes the manual's pictures from it.
func TestShopViews(t *testing.T) {
	harness.SkipUnlessFull(t)
	startChromium(t)
	s := deployShop(t)
	s.open(t, "jobs")
	s.press(t, "#do-run-shop_report")
	s.apply(t, "skep run shop_report")
	s.open(t, "logs?name=shop_web&failed=1")
	harness.Eventually(t, 30*time.Second, "the link of a route searches the access log for errors", func() error {
		const search = `(({ https, regexp, find }) => [https.checked, regexp.checked, find.value].join())(document.forms.ask.elements)`
		return harness.Contains(js[string](t, s.tab, search), `true,true, 5\d\d`)
	})
	s.open(t, "volume?name=shop_db.1")
	s.press(t, `[id="do-backup-shop_db.1"]`)
	s.apply(t, "skep volume backup shop_db.1")
	s.shows(t, 2*time.Minute, "Restore\n")
	s.open(t, "service?name=shop_db")
	s.shows(t, time.Minute, "Passing", "accepting connections")
	s.everyView(t, "healthy", "Nothing is wrong")

	s.open(t, "node?name=w1")
	s.press(t, `[id^="do-drain"]`)
	s.shows(t, 30*time.Second, "No other node can take the tasks of shop_db", "skep drain w1")
	s.inspect(t, "healthy-drain", screens...)

	t.Setenv("RELEASE", "2")
	s.Must(t, "", "deploy -d --resolve-image never compose.yaml full.yaml")
	s.open(t, "service?name=shop_web")
	s.shows(t, 2*time.Minute, "ready for promotion", "1 of 1 canaries")
	s.everyView(t, "updating", "1 service is changing")
	s.open(t, "service?name=shop_web")
	s.press(t, "#do-promotecanary-shop_web")
	s.apply(t, "skep promote shop_web")
	s.shows(t, 2*time.Minute, "Healthy")

	s.Docker(t, "m1", "service", "update", "-d", "--args", "python3 -u /typo.py", "shop_worker")
	s.Dev(t, "kill", "w1")
	s.open(t, "overview")
	s.shows(t, 2*time.Minute, "Node w1: down", "As a result:", "Service shop_db is down", "Latest backup of shop_data",
		"Roll back shop_worker to its revision 1")
	if n := js[int](t, s.tab, `document.querySelectorAll('#health [id^="do-back"]').length`); n != 1 {
		t.Errorf("%d rollbacks are offered, and only that of shop_worker can help", n)
	}
	s.everyView(t, "broken", "1 of 5 services is down")
	s.open(t, "overview")
	s.press(t, "#do-back-shop_worker-1-problem")
	s.apply(t, "skep rollback shop_worker 1")
	s.shows(t, 2*time.Minute, "Healthy")

	s.open(t, "overview")
	s.press(t, `#health [id^="do-removenode"]`)
	s.apply(t, "Make sure that w1 is powered off", "skep nodes rm")
	s.Docker(t, "m1", "service", "update", "-d", "--constraint-rm", "node.role==worker", "shop_db")
	s.press(t, `[id="do-restore-shop_db.1-problem"]`)
	s.apply(t, "without the data that was written after", "skep volume restore shop_db.1 --backup")
	s.shows(t, 3*time.Minute, "Moves and restores", "Done", "In use")
	s.inspect(t, "restored-volume", screens...)
	s.open(t, "overview")
	s.shows(t, 2*time.Minute, "Nothing is wrong")
	if out, err := s.Skep(t, "", "exec", "shop_db", "psql", "-U", "postgres", "-d", "shop", "-Atc", "SELECT count(*) FROM orders"); err != nil {
		t.Errorf("the restored database lacks its schema: %v\n%s", err, out)
	}
}

func deployShop(t *testing.T) *shopUI {
	t.Helper()
	swarm := harness.NewSwarm(t, 3, 1)
	swarm.EnableHTTPS(t, "m1")
	s := &shopUI{Project: swarm.NewProject(t, "shop", "")}
	images := strings.TrimSpace(harness.Run(t, "../../tools/shop-images.sh"))
	harness.Run(t, "sh", "-ec", `cp ../../examples/shop/* "$1"; cp "$2/images.env" "$1/.env"`, "sh", s.Dir, images)
	s.Write(t, "full.yaml", fullShop)
	s.Write(t, "worker.py", workerProgram)
	for _, n := range swarm.Nodes {
		s.Docker(t, n.Name, "load", "-i", filepath.Join(images, "images.tar"))
	}
	for _, secret := range []string{"shop_admin_password", "shop_db_password"} {
		s.Pipe(t, "m1", "password\n", "secret", "create", secret, "-")
	}
	for _, command := range []string{
		"name production", "volume target add nas " + t.TempDir() + " -o recovery.key", "team add retail --stack shop",
		"https grant shop.localhost --team retail", "limit set --team retail --tasks 20", "user add alice --role operator --team retail -o alice.dockercontext",
		"deploy --resolve-image never --wait --timeout 4m compose.yaml full.yaml",
	} {
		s.Must(t, "", command)
	}
	s.config = strings.TrimSpace(s.Docker(t, "m1", "config", "ls", "--filter", "name=shop_worker", "--format", "{{.Name}}"))
	s.tab = newTab(t, 1440, 900)
	s.do(t, chromedp.Navigate(openUI(t, swarm, "m1")))
	s.shows(t, time.Minute, "production", "Live")
	s.base = strings.TrimSuffix(js[string](t, s.tab, "location.href"), "overview")
	return s
}

func (s *shopUI) open(t *testing.T, view string) {
	t.Helper()
	s.do(t, chromedp.EmulateViewport(1440, 900), chromedp.Navigate(s.base+strings.Replace(view, "CONFIG", s.config, 1)))
	s.shows(t, 30*time.Second, "Live")
}

// everyView inspects all views, once the overview and `skep status` both have a verdict.
func (s *shopUI) everyView(t *testing.T, state, verdict string) {
	t.Helper()
	s.open(t, "overview")
	s.shows(t, time.Minute, verdict)
	if out, _ := s.Skep(t, "", "--json", "status"); !strings.Contains(out, fmt.Sprintf("%q", verdict)) { // it fails if there are problems
		t.Errorf("the web UI says %q, and skep status:\n%s", verdict, out)
	}
	only := os.Getenv("SKEP_VIEWS") // a list of names, for work on a few views
	for _, view := range shopViews {
		if only == "" || strings.Contains(","+only+",", ","+view[0]+",") {
			s.open(t, view[1])
			s.shows(t, time.Minute, view[2])
			s.inspect(t, state+"-"+view[0], screens...)
		}
	}
}
