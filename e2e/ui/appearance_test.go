package ui

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/skep-dev/skep/internal/core/store"
)

// axePath is where `make deps-e2e` installs axe-core.
const axePath = "../../bin/.eslint/node_modules/axe-core/axe.min.js"

// startAxe stores the violations of WCAG 2.2 level AA and of best practices in window.violations.
const startAxe = `(window.violations = null, axe.run({ resultTypes: ['violations'], rules: { 'target-size': { enabled: true } } }).then(
	(r) => r.violations.map((v) => v.id + ': ' + v.nodes.slice(0, 2).map((n) => n.html.slice(0, 150) + ' ' + n.failureSummary).join('; ')),
	(e) => [String(e)]).then((list) => { window.violations = list; }), true)`

// layoutFaults lists what is wider than the window or its card, text in squeezed columns, and markup from users' text.
const layoutFaults = `(() => {
	const faults = [], name = (e) => e.tagName + '.' + e.className + ' ' + e.textContent.slice(0, 40);
	if (document.documentElement.scrollWidth > document.documentElement.clientWidth) faults.push('the page scrolls sideways');
	for (const e of document.querySelectorAll('.card, .table')) {
		if (e.scrollWidth > e.clientWidth + 1) faults.push('overflow in ' + name(e));
	}
	for (const e of document.querySelectorAll('td, dd, h1, h2, h3, li')) {
		if (!e.checkVisibility()) continue; // in closed details, it has a size but no text
		const range = document.createRange();
		range.selectNodeContents(e);
		const lines = range.getBoundingClientRect().height / 21, letters = e.innerText.trim().length;
		if (lines > 3.5 && letters / lines < 6) faults.push('squeezed text in ' + name(e));
	}
	for (const e of document.querySelectorAll('img, marquee')) faults.push('markup from a user: ' + e.outerHTML);
	return faults.slice(0, 5);
})()`

// screen is a width and a theme.
type screen struct {
	device        string
	width, height int64
	theme         string
}

var screens = []screen{
	{"desktop", 1440, 900, "light"}, {"desktop", 1440, 900, "dark"}, {"phone", 375, 740, "light"}, {"phone", 375, 740, "dark"},
}

// accessible runs axe-core on the page.
func (p *tab) accessible(t *testing.T, what string) {
	t.Helper()
	if !js[bool](t, p, "'axe' in window") {
		source, err := os.ReadFile(axePath)
		if err != nil {
			t.Fatalf("%v: run make deps-e2e", err)
		}
		js[bool](t, p, string(source)+"\n;true")
	}
	js[bool](t, p, startAxe)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for !js[bool](t, p, "window.violations !== null") {
		if ctx.Err() != nil {
			t.Fatalf("%s: axe-core does not finish", what)
		}
		time.Sleep(30 * time.Millisecond)
	}
	for _, fault := range js[[]string](t, p, "window.violations") {
		t.Errorf("%s: %s", what, fault)
	}
}

// inspect checks the layout and the accessibility of the page on some screens. If SKEP_SCREENSHOTS names a directory, it
// writes a picture of each there.
func (p *tab) inspect(t *testing.T, name string, on ...screen) {
	t.Helper()
	for _, s := range on {
		what := name + "-" + s.device + "-" + s.theme
		p.do(t, chromedp.EmulateViewport(s.width, s.height))
		p.prefers(t, "color-scheme", s.theme)
		for _, fault := range js[[]string](t, p, layoutFaults) {
			t.Errorf("%s: %s", what, fault)
		}
		if dir := os.Getenv("SKEP_SCREENSHOTS"); dir != "" {
			p.picture(t, filepath.Join(dir, what+".png"))
		}
		p.accessible(t, what)
	}
}

// TestBrowserAppearance checks the main views as a viewer, whose buttons are disabled. TestShopViews checks all views.
func TestBrowserAppearance(t *testing.T) {
	p := shop(t)
	p.needs, p.lines = "Needs the role operator", 12
	b := newTab(t, 1440, 900)
	p.change(t, "", func(tx *store.Tx) error {
		return tx.Create(serviceOf("a"+strings.Repeat("_long", 12), "registry.example/"+strings.Repeat("long/", 12)+"app:1", 0))
	})
	narrow, laptop := screen{"narrow", 320, 640, "dark"}, screen{"laptop", 1280, 768, "light"}
	for name, view := range map[string]string{
		"overview": "overview", "service": "service?name=shop_db", "services": "services", "nodes": "nodes", "logs": "logs?name=shop_web",
	} {
		b.do(t, chromedp.Navigate(p.url+view))
		b.shows(t, 30*time.Second, "Live")
		b.inspect(t, "viewer-"+name, laptop, narrow)
	}
}
