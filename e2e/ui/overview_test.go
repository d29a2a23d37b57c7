package ui

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/cdproto/performance"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

// The performance budget of a page. Times are the browser's CPU time, which grows under load. So the test scales the
// budget by the factor crowded, and by how much longer than plainTime the browser takes for a trivial page. `make
// bench` runs on an idle host and applies the budget unscaled.
const (
	firstViewTime     = 100 * time.Millisecond
	firstViewRequests = 5
	firstViewBytes    = 60_000
	updateTime        = 50 * time.Millisecond // for an update of 2,000 tasks
	crowded           = 3
	plainTime         = 15 * time.Millisecond
)

// crowd is a state with many nodes, each with ten tasks.
func crowd(t *testing.T, nodes int) *pages {
	t.Helper()
	p := newPages(t)
	p.now = p.now.Add(-time.Hour)
	p.change(t, "", func(tx *store.Tx) error {
		for n := range nodes {
			s, id := serviceOf(fmt.Sprintf("shop_part%d", n), "shop/part:1.0", 10), fmt.Sprintf("node%03d", n)
			if err := tx.Create(s); err != nil {
				return err
			}
			if err := tx.Create(&api.Node{
				Id: id, Spec: &api.NodeSpec{}, Status: &api.NodeStatus{State: api.NodeStatus_READY}, Description: &api.NodeDescription{Hostname: id},
			}); err != nil {
				return err
			}
			for slot := range uint64(10) {
				if err := tx.Create(taskOf(s, slot+1, id, api.TaskState_RUNNING, p.now)); err != nil {
					return err
				}
			}
		}
		return nil
	})
	p.now = time.Now()
	return p
}

// worked returns the browser's CPU time for a page, by activity.
func (p *tab) worked(t *testing.T) map[string]time.Duration {
	t.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, 20*time.Second)
	defer cancel()
	all, err := chromedp.Call(ctx, performance.GetMetrics, cdp.Empty{})
	if err != nil {
		t.Fatal(err)
	}
	out := map[string]time.Duration{}
	for _, m := range all.Metrics {
		if what, ok := strings.CutSuffix(m.Name, "Duration"); ok {
			out[what] = time.Duration(m.Value * float64(time.Second)).Round(100 * time.Microsecond)
		}
	}
	return out
}

// since returns the browser's CPU time since an earlier measurement, or since the page was loaded.
func (p *tab) since(t *testing.T, before map[string]time.Duration, what string) time.Duration {
	t.Helper()
	spent := p.worked(t)
	for part := range spent {
		spent[part] -= before[part]
	}
	t.Logf("%s: %v", what, spent)
	return spent["Task"]
}

// TestBrowserBudget checks the performance budget of the web UI. Each figure is the best of a few attempts, to
// tolerate other load.
func TestBrowserBudget(t *testing.T) {
	p := crowd(t, 200)
	b := newTab(t, 1440, 900)
	ctx, cancel := context.WithTimeout(b.ctx, time.Minute)
	defer cancel()
	if _, err := chromedp.Call(ctx, performance.Enable, performance.EnableParams{TimeDomain: "threadTicks"}); err != nil {
		t.Fatal(err)
	}
	var views []time.Duration
	for range 3 {
		b.do(t, chromedp.Navigate(p.url+"overview")) // resets the browser's counters
		views = append(views, b.since(t, nil, "first view of 2,000 tasks"))
		b.shows(t, 30*time.Second, "Live")
	}
	var plain []time.Duration
	for range 3 {
		b.do(t, chromedp.Navigate(p.url+"none"))
		plain = append(plain, b.since(t, nil, "a page of one sentence"))
	}
	allowance := crowded * max(1, slices.Max(plain).Seconds()/plainTime.Seconds())
	if os.Getenv("SKEP_BENCH") != "" {
		allowance = 1
	}
	if best := slices.Min(views); best.Seconds() > allowance*firstViewTime.Seconds() {
		t.Errorf("the first view of 2,000 tasks takes %s, at most %s", best, firstViewTime)
	}
	fresh := newTab(t, 1440, 900) // its cache is empty
	fresh.do(t, chromedp.Navigate(p.url+"overview"))
	fresh.shows(t, 30*time.Second, "Live")
	sizes := js[[]int](t, fresh, "[...performance.getEntriesByType('navigation'), ...performance.getEntriesByType('resource')].map((e) "+
		"=> e.transferSize)")
	total := 0
	for _, n := range sizes {
		total += n
	}
	t.Logf("the first view takes %d requests and the stream, %d bytes", len(sizes), total)
	if len(sizes)+1 > firstViewRequests || total > firstViewBytes {
		t.Errorf("the first view takes %d requests with %d bytes, at most %d with %d", len(sizes)+1, total, firstViewRequests, firstViewBytes)
	}

	for view, count := range map[string]string{
		"nodes?view=map": "[...document.querySelectorAll('.tasks')].map((s) => s.dataset.marks).join('').replace(/[^o]/g, '').length",
		"overview":       "[...document.querySelectorAll('#nodes td.number')].reduce((n, td) => n + Number(td.textContent), 0) / 12 * 200",
		"nodes":          "[...document.querySelectorAll('#nodes td.number')].reduce((n, td) => n + Number(td.textContent), 0) / 50 * 200",
	} {
		b.do(t, chromedp.Navigate(p.url+view))
		b.shows(t, 30*time.Second, "Live")
		if best := b.updateAll(t, p, view, count); best.Seconds() > allowance*updateTime.Seconds() {
			t.Errorf("%s: an update of 2,000 tasks takes %s of the browser, at most %s", view, best, updateTime)
		}
	}
}

// updateAll changes all tasks a few times, and returns the browser's shortest time for that. The expression running
// counts the running tasks.
func (p *tab) updateAll(t *testing.T, state *pages, view, running string) time.Duration {
	t.Helper()
	var updates []time.Duration
	for i, next := range []api.TaskState{api.TaskState_STARTING, api.TaskState_RUNNING, api.TaskState_STARTING, api.TaskState_RUNNING} {
		time.Sleep(300 * time.Millisecond)
		before := p.worked(t)
		state.change(t, "", func(tx *store.Tx) error {
			for k := range tx.Snapshot().Tasks() {
				k = model.Clone(k)
				k.Status = &api.TaskStatus{State: next, Timestamp: timestamppb.New(time.Now())}
				if err := tx.Update(k); err != nil {
					return err
				}
			}
			return nil
		})
		harness.Eventually(t, 30*time.Second, "2,000 tasks change", func() error {
			time.Sleep(200 * time.Millisecond)
			if n := js[int](t, p, running); n != i%2*2000 {
				return fmt.Errorf("%v are running", n)
			}
			return nil
		})
		updates = append(updates, p.since(t, before, view+": update of 2,000 tasks"))
	}
	return slices.Min(updates)
}

// TestBrowserKeys uses the overview with only the keyboard, as a viewer.
func TestBrowserKeys(t *testing.T) {
	p := shop(t)
	p.needs = "Needs the role operator"
	b := newTab(t, 1280, 900)
	b.do(t, chromedp.Navigate(p.url+"nodes?view=map"))
	b.shows(t, 30*time.Second, "Live")
	at := func() string { return js[string](t, b, "document.getElementById('tip').textContent") }
	b.tabTo(t, "task-map")
	first := at()
	b.do(t, chromedp.KeyEvent(kb.ArrowRight))
	second := at()
	b.do(t, chromedp.KeyEvent(kb.ArrowDown))
	below := at()
	b.do(t, chromedp.KeyEvent(kb.Tab))
	if first == second || second == below || js[bool](t, b, "document.getElementById('task-map').contains(document.activeElement)") {
		t.Errorf("arrow keys go from %q to %q and %q", first, second, below)
	}
	b.do(t, chromedp.Navigate(p.url+"overview"))
	b.shows(t, 30*time.Second, "Live", "1 of 13 services is down", "reserved memory 32GiB")
	b.do(t, chromedp.KeyEvent("?"), chromedp.KeyEvent(kb.Escape), chromedp.KeyEvent("p"))
	b.shows(t, 30*time.Second, "Paused at")
	p.change(t, "", func(tx *store.Tx) error {
		k := model.Clone(tx.Snapshot().Task("id-blog_db-1"))
		k.Status = &api.TaskStatus{State: api.TaskState_FAILED, Err: "exit code 137", Timestamp: timestamppb.New(p.now.Add(-time.Minute))}
		return tx.Update(k)
	})
	harness.Eventually(t, 30*time.Second, "the new problem is announced", func() error {
		if news := js[string](t, b,
			"document.getElementById('news').textContent"); news != "New problem: Service blog_db: tasks are missing" {
			return harness.Unexpected(news, nil)
		}
		return nil
	})
	b.do(t, chromedp.KeyEvent("p"))
	b.shows(t, 30*time.Second, "2 of 13 services are down")
	b.do(t, chromedp.KeyEvent("/"))
	js[bool](t, b, "(document.getElementById('find').value = '', true)") // chromedp types a key even if the page has handled it
	b.do(t, chromedp.KeyEvent("shop_a"))
	if seen := js[string](t, b, "document.getElementById('services').innerText"); !js[bool](t, b, "document.activeElement.id === 'find'") ||
		!strings.Contains(seen, "shop_api") || strings.Contains(seen, "shop_db") {
		t.Errorf("after a search, the page shows %s", seen)
	}
	b.do(t, chromedp.KeyEvent(kb.Enter))
	b.shows(t, 30*time.Second, "Type", "shop_api")

	b.do(t, chromedp.Navigate(p.url+"service?name=shop_web"))
	b.shows(t, 30*time.Second, p.needs)
	if !js[bool](t, b, "document.getElementById('do-scale-shop_web').disabled") {
		t.Error("a viewer may scale")
	}
}

// TestBrowserPointer hovers over a task in the task map, and clicks it.
func TestBrowserPointer(t *testing.T) {
	p := shop(t)
	b := newTab(t, 1280, 900)
	b.do(t, chromedp.Navigate(p.url+"nodes?view=map"))
	b.shows(t, 30*time.Second, "Live")
	at := js[[]float64](t, b, `(() => {
		const svg = document.querySelector('#node-w2 .tasks');
		svg.scrollIntoView({ block: 'center' });
		const box = svg.getBoundingClientRect(), i = svg.dataset.names.split('\n').indexOf('shop_web.4');
		return [box.left + (i + 0.5) * box.width / 10, box.top + box.width / 20];
	})()`)
	b.do(t, chromedp.MouseEvent(input.DispatchMouseEventTypeMouseMoved, at[0], at[1]))
	b.shows(t, 30*time.Second, "shop_web.4 starting on w2")
	b.do(t, chromedp.MouseClickXY(at[0], at[1]))
	b.shows(t, 30*time.Second, "10 / 12")
}

// front brings a tab to the front of its window.
func (p *tab) front(t *testing.T) {
	t.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, 20*time.Second)
	defer cancel()
	if _, err := chromedp.Call(ctx, page.BringToFront, cdp.Empty{}); err != nil {
		t.Fatal(err)
	}
}
