package ui

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"

	"github.com/skep-dev/skep/e2e/harness"
)

// chromium is the browser that all tests share.
var chromium struct {
	once sync.Once
	ctx  context.Context //nolint:containedctx // chromedp keeps its browser there
	end  func()
	err  error
}

// tab is a page of the browser, with cookies of its own.
type tab struct {
	ctx context.Context //nolint:containedctx // chromedp keeps its page there

	mu     sync.Mutex
	faults []string // script exceptions and blocked requests
}

func startChromium(t *testing.T) {
	t.Helper()
	path, err := exec.LookPath("chromium")
	if err != nil {
		if os.Getenv("CI") != "" {
			t.Fatal("no chromium: make deps-e2e installs it")
		}
		t.Skip("needs chromium: make deps-e2e")
	}
	chromium.once.Do(func() {
		options := chromedp.WithAllocatorOptions(chromedp.ExecPath(path), chromedp.NoSandbox)
		chromium.ctx, chromium.end = chromedp.NewContext(context.Background(), options) //nolint:fatcontext // all tests share it
		chromium.err = chromedp.Do(chromium.ctx)
	})
	if chromium.err != nil {
		t.Fatal(chromium.err)
	}
}

// newTab opens an empty page of the given size, with its own cookies. Tests that use it must not call t.Parallel: see
// TestMain.
func newTab(t *testing.T, width, height int64) *tab {
	t.Helper()
	startChromium(t)
	ctx, end := chromedp.NewContext(chromium.ctx, chromedp.WithNewBrowserContext())
	return prepare(ctx, t, end, width, height)
}

// beside opens another page with the same cookies, by default in a new window.
func (p *tab) beside(t *testing.T, width, height int64, options ...chromedp.ContextOption) *tab {
	t.Helper()
	ctx, end := chromedp.NewContext(p.ctx, options...)
	return prepare(ctx, t, end, width, height)
}

func prepare(ctx context.Context, t *testing.T, end func(), width, height int64) *tab {
	t.Helper()
	if err := chromedp.Do(ctx); err != nil { // the page lives as long as the context of the first action
		t.Fatal(err)
	}
	p := &tab{ctx: ctx}
	var options []chromedp.EmulateViewportOption
	if width < 500 {
		options = append(options, chromedp.EmulateMobile, chromedp.EmulateTouch, chromedp.EmulatePortrait)
	}
	p.do(t, chromedp.EmulateViewport(width, height, options...))
	done := make(chan struct{})
	go func() {
		defer close(done)
		for m, err := range chromedp.Console(ctx) {
			if err != nil {
				return
			}
			if strings.HasPrefix(m.Text, "slow init functions") { // Gitea's pages log that on a busy machine
				continue
			}
			if m.Type == chromedp.ConsoleException || m.Source == "security" || m.Source == "violation" ||
				m.Type == chromedp.ConsoleError && m.Source != "network" {
				p.mu.Lock()
				p.faults = append(p.faults, m.Text)
				p.mu.Unlock()
			}
		}
	}()
	t.Cleanup(func() {
		end()
		<-done
		for _, fault := range p.faults {
			t.Errorf("the browser says: %s", fault)
		}
	})
	return p
}

// do runs browser actions and fails the test on an error.
func (p *tab) do(t *testing.T, actions ...chromedp.Action[chromedp.Void]) {
	t.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, 20*time.Second)
	defer cancel()
	if err := chromedp.Do(ctx, actions...); err != nil {
		t.Fatal(err)
	}
}

// js evaluates an expression in the page.
func js[T any](t *testing.T, p *tab, expression string) T {
	t.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, 20*time.Second)
	defer cancel()
	out, err := chromedp.Run(ctx, chromedp.Evaluate[T](expression))
	if err != nil {
		t.Fatalf("%s: %v", expression, err)
	}
	return out
}

// shows waits until all the texts are visible on the page.
func (p *tab) shows(t *testing.T, timeout time.Duration, texts ...string) {
	t.Helper()
	harness.Eventually(t, timeout, "the page shows the texts", func() error {
		page, err := chromedp.Run(p.ctx, chromedp.Evaluate[string]("document.body?.innerText ?? ''"))
		if err != nil {
			return err // the browser may be navigating
		}
		if strings.Contains(page, "ERR_NETWORK_CHANGED") { // the host got a new network interface
			return harness.Unexpected(page, chromedp.Do(p.ctx, chromedp.Reload()))
		}
		for _, text := range texts {
			if !strings.Contains(page, text) {
				return fmt.Errorf("no %q in\n%s", text, page)
			}
		}
		return nil
	})
}

// picture writes a full-page screenshot to a file.
func (p *tab) picture(t *testing.T, file string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, 20*time.Second)
	defer cancel()
	capture := chromedp.FullScreenshot(100)
	if js[bool](t, p, "document.querySelector('dialog[open]') !== null") { // which covers only the window
		capture = chromedp.CaptureScreenshot()
	}
	data, err := chromedp.Run(ctx, capture)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, data, 0o644); err != nil {
		t.Fatal(err)
	}
}

// prefers emulates a user preference, such as "color-scheme", "dark".
func (p *tab) prefers(t *testing.T, feature, value string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, 20*time.Second)
	defer cancel()
	if _, err := chromedp.Call(ctx, emulation.SetEmulatedMedia,
		emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{{Name: "prefers-" + feature, Value: value}}}); err != nil {
		t.Fatal(err)
	}
}
