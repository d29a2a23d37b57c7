package ui

import (
	"bufio"
	"errors"
	"fmt"
	"html/template"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// openUI runs `skep ui` with a docker context for each of some managers, and returns its link.
func openUI(t *testing.T, s *harness.Swarm, managers ...string) string {
	t.Helper()
	config := t.TempDir()
	for _, m := range managers {
		harness.Run(t, "docker", "--config", config, "context", "create", m, "--docker", "host=unix://"+s.Node(t, m).Socket)
	}
	cmd := exec.Command(harness.SkepBinary(t), append([]string{"ui", "--no-open"}, managers...)...)
	cmd.Env = append(os.Environ(), "DOCKER_CONFIG="+config, "DOCKER_HOST=", "DOCKER_CONTEXT=")
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StderrPipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd.Stdout = cmd.Stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = in.Close()
		_ = cmd.Process.Kill()
		_ = cmd.Wait() // it was killed
	})
	for lines := bufio.NewScanner(out); lines.Scan(); {
		if link := regexp.MustCompile(`http://\S+`).FindString(lines.Text()); link != "" {
			return link
		}
	}
	t.Fatal("skep ui prints no link")
	return ""
}

// TestBrowser watches a swarm of three managers in Chromium while failures happen.
func TestBrowser(t *testing.T) {
	startChromium(t)
	s := harness.NewSwarm(t, 3, 0)
	s.LoadImages(t)
	const evil = `<img/src=x/onerror=alert(1)>`
	s.Docker(t, "m1", "service", "create", "-d", "--name", "web", "--replicas", "2", "--label", "note="+evil,
		"--env", "GREETING="+evil, testimage.V1)
	s.Docker(t, "m1", "service", "create", "-d", "--name", "odd", "--entrypoint", evil, testimage.V1)
	s.WantRunning(t, "m1", "web", 2, time.Minute)

	link := openUI(t, s, "m1", "m2", "m3")
	b := newTab(t, 1280, 900)
	b.do(t, chromedp.Navigate(link))
	b.shows(t, 30*time.Second, "1 of 2 services is down", "Service odd runs 0 of 1 tasks", evil, "3 managers, tolerates 1 failure", "Live")
	base := strings.TrimSuffix(js[string](t, b, "location.href"), "overview")
	gate, err := url.Parse(base)
	if err != nil {
		t.Fatal(err)
	}

	t.Run("views", func(t *testing.T) {
		phone := b.beside(t, 320, 640)
		views := js[[]string](t, b, "[...document.querySelectorAll('nav a')].map((a) => a.href)")
		for _, view := range append(views, base+"service?name=web", base+"service?name=odd", base+"service?name=none",
			base+"nodes?view=map", base+"node?name=m1", base+"logs?name=web", base+"compare?name=web", base+"stack?name=none") {
			phone.do(t, chromedp.Navigate(view))
			phone.shows(t, 30*time.Second, "Live")
			for _, fault := range js[[]string](t, phone, layoutFaults) {
				t.Errorf("%s on a phone: %s", view, fault)
			}
		}
	})
	t.Run("strangers", func(t *testing.T) {
		other := b.beside(t, 1000, 800)
		other.do(t, chromedp.Navigate("http://other.localhost:"+gate.Port()+gate.Path+"overview"))
		other.shows(t, 30*time.Second, "This is http://127.0.0.1:"+gate.Port(), "--port")
		form := template.Must(template.New("").Parse(`<form method="post" action="{{.}}apply"><input name="action" value="scale"><input ` +
			`name="service" value="web"><input name="tasks" value="0"><button id="b">Win</button></form>`))
		page := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "text/html")
			_ = form.Execute(w, base) // the browser is gone if it cannot be written
		}))
		defer page.Close()
		other.do(t, chromedp.Navigate(page.URL), chromedp.Click(chromedp.ID("b")))
		other.shows(t, 30*time.Second, "Cross-origin requests are not allowed")
	})
	t.Run("seven tabs", func(t *testing.T) {
		harness.SkipUnlessFull(t)
		for i := range 6 {
			tab := b.beside(t, 1000, 800, chromedp.WithNewWindow(false))
			tab.do(t, chromedp.Navigate(base+"overview"))
			if tab.shows(t, 30*time.Second, "Live"); t.Failed() {
				t.Fatalf("tab %d hangs", i+2)
			}
		}
		b.front(t)
	})

	b.do(t, chromedp.Navigate(base+"service?name=web"))
	harness.Eventually(t, 30*time.Second, "the load of the last hour is drawn", func() error {
		if !js[bool](t, b, "document.querySelector('#usage-card .plot') !== null") {
			return errors.New("no plot")
		}
		return nil
	})
	t.Run("keyboard", func(t *testing.T) {
		b.tabTo(t, "do-scale-web")
		b.do(t, chromedp.KeyEvent(kb.Enter))
		b.tabTo(t, "plan-tasks")
		b.do(t, chromedp.KeyEvent("a", chromedp.KeyModifiers(chromedp.ModifierCtrl)), chromedp.KeyEvent("3"))
		b.shows(t, 30*time.Second, "3")
		harness.Eventually(t, 30*time.Second, "the plan can be applied", func() error {
			if js[bool](t, b, "document.getElementById('plan-apply')?.disabled !== false") {
				return fmt.Errorf("the dialog shows %q", js[string](t, b, "document.getElementById('plan-dialog').innerText"))
			}
			return nil
		})
		b.tabTo(t, "plan-apply")
		b.do(t, chromedp.KeyEvent(kb.Enter))
		// The page may show the change before the dialog has its answer, and leaving an open dialog asks for consent.
		b.do(t, chromedp.WaitNotPresent(chromedp.ID("plan-apply")))
		b.shows(t, 30*time.Second, "3 / 3")
	})
	t.Run("stacks", func(t *testing.T) { browseStack(t, b, base) })
	t.Run("logs", func(t *testing.T) { browseLogs(t, b, base) })
	t.Run("exec", func(t *testing.T) { browseExec(t, b, base) })
	t.Run("secrets", func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "key")
		if err := os.WriteFile(file, []byte("first value"), 0o600); err != nil {
			t.Fatal(err)
		}
		s.Docker(t, "m1", "secret", "create", "key", file)
		browseSecrets(t, b, base)
	})
	b.do(t, chromedp.Navigate(base+"service?name=web"))
	// An update that fails, and is rolled back.
	s.Docker(t, "m1", "service", "update", "-d", "--entrypoint", "/no/such/program", "--update-failure-action", "rollback",
		"--update-monitor", "500ms", "web")
	b.shows(t, 40*time.Second, "rolled back", "/no/such/program")
	s.WantRunning(t, "m1", "web", 3, 30*time.Second)

	b.do(t, chromedp.Navigate(base+"overview"))
	b.shows(t, 30*time.Second, "Live")
	js[bool](t, b, "window.same = true")
	s.Dev(t, "kill", "m1") // which serves the page
	b.shows(t, 30*time.Second, "2 of 3 managers reachable: one more failure loses the quorum", "Live")
	s.Dev(t, "kill", "m2")
	b.shows(t, 30*time.Second, "The swarm has no leader", "nothing can be changed", "Unreachable managers: m1, m2", "Live")
	if !js[bool](t, b, "window.same === true") {
		t.Error("the page was reloaded")
	}
}

// tabTo presses the Tab key until an element has the focus.
func (p *tab) tabTo(t *testing.T, id string) {
	t.Helper()
	var passed []string
	for range 80 {
		at := js[string](t, p, "document.activeElement.id || document.activeElement.textContent.slice(0, 20)")
		if at == id {
			return
		}
		passed = append(passed, at)
		p.do(t, chromedp.KeyEvent(kb.Tab))
	}
	t.Fatalf("the Tab key does not reach %s, but %s", id, fmt.Sprint(passed))
}
