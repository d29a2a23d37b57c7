package ui

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// write replaces the value of a field in a plan, as typing does.
func (p *tab) write(t *testing.T, field, text string) {
	t.Helper()
	js[bool](t, p, fmt.Sprintf(`(() => {
		const f = document.getElementById(%q);
		f.value = %q;
		return f.dispatchEvent(new Event('input', { bubbles: true }));
	})()`, field, text))
}

// press clicks a button as soon as it is enabled. Finding and clicking it are one step, since the page may replace it
// at any moment.
func (p *tab) press(t *testing.T, selector string) {
	t.Helper()
	p.shows(t, 30*time.Second, "Live")
	harness.Eventually(t, 30*time.Second, selector+" can be pressed", func() error {
		obstacle := js[string](t, p, fmt.Sprintf(`(() => {
			const b = document.querySelector(%q);
			if (!b || b.disabled) return document.querySelector('dialog[open]')?.innerText || (b ? 'it is disabled: ' + b.title : 'it is not on ' + location.href);
			b.click();
			return '';
		})()`, selector))
		if obstacle != "" {
			return errors.New(obstacle)
		}
		return nil
	})
}

// apply waits until the plan in the dialog contains the texts, and applies it. It returns when the page has the result:
// the page may navigate to show it, which would cancel a navigation of the test.
func (p *tab) apply(t *testing.T, texts ...string) {
	t.Helper()
	p.shows(t, 30*time.Second, texts...)
	p.press(t, "#plan-apply")
	harness.Eventually(t, time.Minute, "the page has the result", func() error {
		pending, err := chromedp.Run(p.ctx, chromedp.Evaluate[string](`sessionStorage.applied ??
			(document.querySelector('dialog[open] #plan-apply')?.textContent === 'Applying…' ? 'applying' : '')`))
		if err != nil || pending != "" {
			return harness.Unexpected(pending, err)
		}
		return nil
	})
	// An error means that the page is navigating, which it does only after a success.
	dialog, _ := chromedp.Run(p.ctx, chromedp.Evaluate[string](`document.querySelector('dialog[open]')?.innerText ?? ''`))
	if strings.Contains(dialog, "the swarm has changed since you saw the plan") {
		t.Fatalf("the plan was not applied:\n%s", dialog)
	}
}

// browseStack deploys a stack from a file, changes it, and rolls it back.
func browseStack(t *testing.T, p *tab, base string) {
	t.Helper()
	const file = "name: shop\nservices:\n  front:\n    image: %s\n    command: log\n"
	for i, image := range []string{testimage.V1, testimage.V2} {
		p.do(t, chromedp.Navigate(base+"stacks"))
		p.press(t, "#do-deploy")
		p.do(t, chromedp.WaitVisible(chromedp.ID("plan-file")))
		p.write(t, "plan-file", fmt.Sprintf(file, image))
		p.apply(t, "Deploy shop", "shop_front", "skep deploy --name shop compose.yaml")
		p.shows(t, 30*time.Second, "shop_front", fmt.Sprintf("%d current", i+1), image, "1 / 1")
	}
	p.press(t, "#do-stackback-shop-1")
	p.apply(t, "Roll back to revision 1 of stack shop", "image")
	p.shows(t, 30*time.Second, "Rollback current", "Revision 3, by", testimage.V1, "1 / 1")
	browseDrop(t, p, base)
}

// browseDrop drops files and checks that only those that the compose file references are uploaded.
func browseDrop(t *testing.T, p *tab, base string) {
	t.Helper()
	p.do(t, chromedp.Navigate(base+"stacks"))
	p.shows(t, 30*time.Second, "Live")
	js[bool](t, p, fmt.Sprintf(`(() => {
		const data = new DataTransfer();
		data.items.add(new File(['HIDDEN'], 'diary.txt'));
		data.items.add(new File(['GREETING=hello\n'], 'front.env'));
		data.items.add(new File([%q], 'compose.yaml'));
		return document.dispatchEvent(new DragEvent('drop', { dataTransfer: data, bubbles: true, cancelable: true }));
	})()`, fmt.Sprintf("name: shop\nservices:\n  front: {image: %s, command: log, env_file: ./conf/front.env}\n", testimage.V1)))
	p.shows(t, 30*time.Second, "Deploy shop", "GREETING", "read with conf/front.env\n")
}

// browseLogs searches the logs of a stack.
func browseLogs(t *testing.T, p *tab, base string) {
	t.Helper()
	p.do(t, chromedp.Navigate(base+"logs?name=shop"))
	p.shows(t, 30*time.Second, "shop_front.1", "Live")
	js[bool](t, p, "document.querySelector('#ask [name=find]').value = 'no such line', document.querySelector('#ask button').click(), true")
	p.shows(t, 30*time.Second, "No lines yet")
}

// browseExec runs a command in a task, whose output stays text.
func browseExec(t *testing.T, p *tab, base string) {
	t.Helper()
	p.do(t, chromedp.Navigate(base+"service?name=shop_front"))
	p.press(t, "#do-exec-shop_front")
	p.do(t, chromedp.WaitVisible(chromedp.ID("plan-line")))
	p.write(t, "plan-line", `echo "<b>$((6 * 7))</b>"; echo oops >&2; exit 3`)
	p.apply(t, "skep exec shop_front.1 sh -c")
	p.shows(t, 30*time.Second, "<b>42</b>", "oops", "[exit code 3]")
}

// browseSecrets rotates a secret, whose value no page may show.
func browseSecrets(t *testing.T, p *tab, base string) {
	t.Helper()
	p.do(t, chromedp.Navigate(base+"secrets"))
	p.press(t, `[data-name="key"] button`)
	p.do(t, chromedp.WaitVisible(chromedp.ID("plan-value")))
	p.write(t, "plan-value", "open sesame")
	p.apply(t, "New value for key", "key gets a new value")
	harness.Eventually(t, 30*time.Second, "the dialog closes", func() error {
		if text := js[string](t, p, "document.getElementById('plan-dialog').innerText"); text != "" {
			return fmt.Errorf("it shows %q", text)
		}
		return nil
	})
	p.do(t, chromedp.Navigate(base+"changes"))
	p.shows(t, 30*time.Second, "Rotated secret key", "Created service web")
	if js[bool](t, p, "document.documentElement.outerHTML.includes('sesame')") {
		t.Error("a page has the value of a secret")
	}
}
