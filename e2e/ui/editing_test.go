package ui

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// editedStack refers to files that the browser never gets. Its argument is an image.
const editedStack = `version: "3.9"
services:
  web:
    image: %[1]s
    command: log
    environment: {GREETING: hello, PRICE: "$$5 </textarea>"}
    secrets: [key]
    configs: [settings]
    volumes: ["data:/data"]
    deploy: {update_config: {monitor: 1m}}
  spare:
    image: %[1]s
    networks: [host]
    deploy: {replicas: 0}
networks: {host: {external: true}}
volumes: {data: {}}
secrets: {key: {file: key.txt}}
configs: {settings: {file: key.txt}}
`

// dialog opens a view, and on it the dialog of a button.
func (p *tab) dialog(t *testing.T, view, button string) {
	t.Helper()
	p.do(t, chromedp.Navigate(view))
	p.press(t, button)
	p.do(t, chromedp.WaitVisible(chromedp.ID("plan-title")))
}

// answer makes the page's confirmations return an answer, and counts them in window.asked.
func (p *tab) answer(t *testing.T, yes bool) {
	t.Helper()
	js[bool](t, p, fmt.Sprintf("window.asked = 0, window.confirm = () => (window.asked++, %t), true", yes))
}

// TestBrowserEditing does everyday jobs on stacks that were deployed from a terminal.
func TestBrowserEditing(t *testing.T) {
	startChromium(t)
	s := harness.NewSwarm(t, 1, 0)
	s.LoadImages(t)
	project := s.NewProject(t, "shop", fmt.Sprintf(editedStack, testimage.V1))
	project.Write(t, "key.txt", "value")
	project.Must(t, "", "deploy --resolve-image never compose.yaml")
	s.Docker(t, "m1", "stack", "deploy", "-d", "--resolve-image", "never", "-c", filepath.Join(project.Dir, "compose.yaml"), "Blog")
	s.Docker(t, "m1", "service", "update", "-d", "--limit-cpu", "0.12345", "Blog_spare")
	b := newTab(t, 1440, 900)
	b.do(t, chromedp.Navigate(openUI(t, s, "m1")))
	b.shows(t, 30*time.Second, "Live")
	base := strings.TrimSuffix(js[string](t, b, "location.href"), "overview")
	const wait = 15 * time.Second
	look := func(t *testing.T, name string) {
		t.Helper()
		b.inspect(t, name, screen{"phone", 375, 740, "light"}, screen{"desktop", 1440, 900, "light"})
	}
	value := func(t *testing.T, id string) string {
		t.Helper()
		return js[string](t, b, fmt.Sprintf("document.getElementById(%q).value", id))
	}
	wantSpec := func(t *testing.T, service string, texts ...string) {
		t.Helper()
		spec := s.Docker(t, "m1", "service", "inspect", "--format", "{{json .Spec}}", service)
		for _, text := range texts {
			if !strings.Contains(spec, text) {
				t.Errorf("%s lacks %s: %s", service, text, spec)
			}
		}
	}

	t.Run("edit", func(t *testing.T) {
		for _, stack := range []string{"Blog", "shop"} {
			b.dialog(t, base+"stack?name="+stack, "#do-edit-"+stack)
			if stack == "shop" {
				b.shows(t, wait, "Nothing would change")
			} else { // Docker's client has not given it the defaults
				b.shows(t, wait, "Blog_spare: no task restarts", "Blog_web: no task restarts", "defaults: Docker's → Skep's")
				b.shows(t, wait, "Blog_spare has settings that the file does not show, and keeps them: Resources.Limits.NanoCPUs\n")
			}
			text := strings.Replace(value(t, "plan-file"), "GREETING: hello", "GREETING: welcome", 1)
			if stack == "shop" {
				text = text[:strings.Index(text, "  spare:")] + text[strings.Index(text, "  web:"):]
				js[bool](t, b, "document.getElementById('plan-prune').checked = true")
			}
			b.write(t, "plan-file", text)
			b.shows(t, wait, "service "+stack+"_web", "GREETING")
			if stack == "shop" {
				b.shows(t, wait, "This removes services")
				look(t, "edit")
			}
			b.apply(t)
			wantSpec(t, stack+"_web", "GREETING=welcome", "PRICE=$5 ", stack+"_key", stack+"_data")
		}
		wantSpec(t, "Blog_spare", "123450000")
		if services := s.Docker(t, "m1", "stack", "services", "shop"); strings.Contains(services, "shop_spare") {
			t.Errorf("shop_spare was not pruned:\n%s", services)
		}
		b.shows(t, wait, "shop_web: Update", "tasks are up to date")
		look(t, "release")
	})
	t.Run("environment", func(t *testing.T) {
		b.dialog(t, base+"service?name=shop_web", "#do-environment-shop_web")
		b.write(t, "plan-variables", value(t, "plan-variables")+"MODE=fast\n")
		b.shows(t, wait, "--env-add MODE=fast")
		look(t, "environment")
		b.apply(t)
		wantSpec(t, "shop_web", "MODE=fast", "GREETING=welcome")
	})
	t.Run("typed text", func(t *testing.T) {
		b.dialog(t, base+"stacks", "#do-deploy")
		b.write(t, "plan-name", "fallback")
		b.write(t, "plan-file", "name: own\nservices: {web: {image: "+testimage.V1+"}}")
		b.shows(t, wait, "Deploy own")
		b.answer(t, false)
		b.do(t, chromedp.KeyEvent(kb.Escape), chromedp.KeyEvent(kb.Escape))
		b.press(t, "#plan-cancel")
		if !js[bool](t, b, "window.asked === 3 && !dispatchEvent(new Event('beforeunload', { cancelable: true }))") ||
			value(t, "plan-name") != "fallback" {
			t.Error("the dialog does not ask before it discards text")
		}
		b.answer(t, true)
		b.do(t, chromedp.KeyEvent(kb.Escape))
		if js[bool](t, b, "document.getElementById('plan-dialog').open") {
			t.Error("the dialog stays open after the confirmation")
		}
	})
	t.Run("create", func(t *testing.T) {
		for _, kind := range []string{"secret", "config"} {
			b.dialog(t, base+"secrets", "#do-new"+kind)
			b.write(t, "plan-name", "token")
			b.write(t, "plan-value", "a\nb")
			b.shows(t, wait, "create "+kind+" token with 3 bytes")
			if kind == "secret" {
				look(t, "newsecret")
			}
			b.apply(t)
			s.Docker(t, "m1", kind, "inspect", "token")
		}
	})
	t.Run("remove", func(t *testing.T) {
		b.dialog(t, base+"stack?name=Blog", "#do-removestack-Blog")
		if js[bool](t, b, "document.getElementById('plan-apply') !== null") {
			t.Error("the stack can be removed without a confirmation")
		}
		b.write(t, "plan-confirm", "Blog")
		b.shows(t, wait, "Apply")
		look(t, "removestack")
		b.apply(t, "remove secret Blog_key", "skep rm Blog")
		for _, kind := range []string{"service", "secret", "config", "network"} {
			if list := s.Docker(t, "m1", kind, "ls"); strings.Contains(list, "Blog_") {
				t.Errorf("a %s is left:\n%s", kind, list)
			}
		}
	})
	t.Run("drain", func(t *testing.T) {
		s.WantRunning(t, "m1", "shop_web", 1, time.Minute)
		b.dialog(t, base+"node?name=m1", `[id^="do-drain"]`)
		b.shows(t, wait, "cannot be drained safely", "skep drain m1")
		look(t, "drain")
		b.press(t, "#plan-force")
		b.apply(t, "tasks that cannot move keep running")
		b.shows(t, wait, "Draining", "Drain in progress", "shop_web.1")
		look(t, "draining")
		b.press(t, `[id^="do-forcedrain"]`)
		b.apply(t, "stop shop_web.1", "skep drain m1 --force --timeout 0s")
		s.WantRunning(t, "m1", "shop_web", 0, time.Minute)
	})
	t.Run("sign out", func(t *testing.T) {
		other := b.beside(t, 1000, 800)
		other.do(t, chromedp.Navigate(base+"overview"))
		other.shows(t, wait, "Live")
		b.answer(t, true)
		b.press(t, "#signout button")
		b.shows(t, wait, "You have signed out")
		other.shows(t, wait, "Signed out", "Your session ended")
	})
}
