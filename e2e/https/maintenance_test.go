package https

import (
	"strings"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

const maintainedStack = `
services:
  web:
    image: IMAGE
    command: [site]
    hostname: web
    ports: ["8080:80"]
    deploy:
      placement: {constraints: [node.hostname==m1]}
      update_config: {monitor: 1s}
      labels: {skep.https: wiki.test}
`

// TestMaintenance switches a stack's maintenance on and off. Each command must be in effect on all nodes when it returns.
func TestMaintenance(t *testing.T) {
	t.Parallel()
	const site, page = "https://wiki.test/", "503 <h1>Back at six</h1>"
	s := harness.NewSwarm(t, 1, 1)
	s.LoadImages(t)
	w := wiki{Project: s.NewProject(t, "wiki", maintainedStack), lan: s.NewExternalHost(t), roots: s.EnableHTTPS(t, "m1")}
	wantNow := func(url, want string) {
		t.Helper()
		for _, node := range []string{"w1", "m1"} {
			if got := w.get(t, node, url); !strings.Contains(got, want) {
				t.Fatalf("%s at %s: %q, want %q", url, node, got, want)
			}
		}
	}
	w.Must(t, "", harness.DeployAndWait)
	w.want(t, "m1", site, "200 web")
	w.want(t, "w1", site, "200 web")

	w.Must(t, "", "maintenance on wiki", "https://wiki.test responds with 503 and the default page", "stay open: 8080->80/tcp (wiki_web)")
	wantNow(site, "Down for maintenance")
	w.Must(t, "", "maintenance on wiki --allow "+w.lan.Addr.String())
	wantNow(site, "200 web")
	w.Write(t, "page.html", "<h1>Back at six</h1>")
	w.Must(t, "", "maintenance on wiki --page page.html")
	wantNow(site, page)
	wantNow("http://wiki.test:8080/", "200 web")

	t.Log("A release succeeds behind the page, which also covers its new route.")
	release := strings.NewReplacer("IMAGE", testimage.V1, "wiki.test", "wiki.test new.test", "hostname: web", "hostname: next")
	w.Write(t, "compose.yaml", release.Replace(maintainedStack))
	w.Must(t, "", harness.DeployAndWait, "skep maintenance off wiki")
	wantNow(site, page)
	w.want(t, "w1", "https://new.test/", page)
	w.Must(t, "", "status", "stack wiki is in maintenance")
	w.Must(t, "", "https ls", "1/1 (maintenance)")
	w.Must(t, "", "events", "Maintenance of stack wiki began")
	w.WantProblem(t, "m1", time.Minute)

	t.Log("The router outlives its daemon.")
	s.Dev(t, "kill", "w1")
	wantNow(site, page)
	s.Dev(t, "start", "w1")
	s.Refresh(t)
	wantNow(site, page)
	s.WantReady(t, "m1", "w1")

	w.Must(t, "", "maintenance off wiki", "no longer in maintenance")
	wantNow(site, "200 next")
}
