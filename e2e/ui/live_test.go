package ui

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// TestBrowserDisconnect checks that a lost connection shows sooner than a missing heartbeat would, and that it heals.
func TestBrowserDisconnect(t *testing.T) {
	p := shop(t)
	b := newTab(t, 1280, 900)
	b.do(t, chromedp.Navigate(p.url+"service?name=shop_web"))
	b.shows(t, 30*time.Second, "Live")
	js[bool](t, b, `(new MutationObserver(() => { window.lostAt ??= Date.now(); }).observe(document.body, { attributes: true }), true)`)
	p.away.Store(true)
	cut := time.Now()
	p.server.CloseClientConnections()
	b.shows(t, 30*time.Second, "Disconnected", "The connection was lost at", "this manager is locked")
	if after := time.UnixMilli(js[int64](t, b, "window.lostAt")).Sub(cut); after >= 2*time.Second {
		t.Errorf("the page turned grey after %s", after)
	}
	if !js[bool](t, b, "document.getElementById('do-scale-shop_web').disabled && getComputedStyle(document.getElementById('content')).filter !== 'none'") {
		t.Error("outdated data is not grey, or can be acted on")
	}
	b.inspect(t, "disconnected", screens[0])
	p.away.Store(false)
	b.shows(t, 30*time.Second, "Live")
	if js[bool](t, b, "document.getElementById('do-scale-shop_web').disabled") {
		t.Error("the buttons stay disabled")
	}
}

// TestBrowserResolved checks that a problem leaves the page of its service once it is resolved.
func TestBrowserResolved(t *testing.T) {
	p := shop(t)
	b := newTab(t, 1280, 900)
	b.do(t, chromedp.Navigate(p.url+"service?name=shop_db"))
	b.shows(t, 30*time.Second, "Live", "Problems")
	p.change(t, "", func(tx *store.Tx) error {
		k := taskOf(tx.Snapshot().Service("id-shop_db"), 1, "w1", api.TaskState_RUNNING, p.now)
		return errors.Join(tx.Remove(model.Tasks, k.GetId()), tx.Create(k))
	})
	b.shows(t, 30*time.Second, "Healthy")
	harness.Eventually(t, 10*time.Second, "the problem is gone", func() error {
		if html := js[string](t, b, "document.getElementById('health').innerHTML"); html != "" {
			return fmt.Errorf("the page shows %s", html)
		}
		return nil
	})
}

// TestBrowserLogFormats checks the levels, colors and JSON of log lines, and that markup in them stays text.
func TestBrowserLogFormats(t *testing.T) {
	p := shop(t)
	p.texts = []string{
		`{"level":"error","id":12345678901234567890,"note":"<img src=x>"}`, "WARN \x1b[1;31m<img src=x>\x1b[0m plain \x1b[38;5;46mgreen",
		"level=debug msg=error", "an error is only a word here", "{not JSON <img src=x>",
	}
	p.lines = len(p.texts)
	b := newTab(t, 1280, 900)
	b.do(t, chromedp.Navigate(p.url+"logs?name=shop_web"))
	b.shows(t, 30*time.Second, "{not JSON <img src=x>")
	js[bool](t, b, "(document.querySelector('.log summary').click(), true)")
	b.shows(t, 30*time.Second, "\n  \"id\": 12345678901234567890,\n")
	for selector, want := range map[string]string{
		".level": "error|warn|debug||", ".ansi1.bold": "<img src=x>", ".ansi2": "green", "img": "",
		".task0 .level": "error|debug|", ".task1 .task": "shop_web.2 m1|shop_web.2 m1",
	} {
		if got := js[string](t, b, "[...document.querySelectorAll('#lines "+selector+"')].map((e) => e.textContent).join('|')"); got != want {
			t.Errorf("%s: got %q, want %q", selector, got, want)
		}
	}
	js[bool](t, b, "(level.value = 'warn', level.dispatchEvent(new Event('change', { bubbles: true })))")
	b.shows(t, 30*time.Second, "green")
	if n := js[int](t, b, "document.querySelectorAll('.log').length"); n != 2 {
		t.Errorf("%d lines are warnings or errors, want 2", n)
	}
}
