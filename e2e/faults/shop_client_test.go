package faults

import (
	"context"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skep-dev/skep/e2e/harness"
)

const (
	// shopReportedAfter is how long the client may fail before status has to name a problem.
	shopReportedAfter = 15 * time.Second
	// shopRecoveryLag is how much earlier than the client status may notice that an outage is over.
	shopRecoveryLag = 5 * time.Second
)

// shopClient places orders sequentially at a node's HTTPS router, from an external host. It never retries a request.
// It also records what `skep status` reports on that node.
type shopClient struct {
	http *http.Client

	mu       sync.Mutex
	via      harness.Node
	requests []shopRequest
	verdicts []shopVerdict
}

type shopRequest struct {
	begin   time.Time
	item    string
	release string // that answered
	err     error
}

type shopVerdict struct {
	begin, end time.Time
	problems   []string
}

// startShopClient starts a client that runs until the test ends.
func startShopClient(t *testing.T, netns string, roots *x509.CertPool, via harness.Node) *shopClient {
	t.Helper()
	c := &shopClient{via: via}
	transport := harness.RouterTransport(netns, roots, func() string { return c.node().Addr })
	transport.DisableKeepAlives = true
	c.http = &http.Client{Timeout: 12 * time.Second, Transport: transport}
	var loops sync.WaitGroup
	t.Cleanup(loops.Wait) // the test's context is canceled first
	loops.Go(func() {
		for n := 1; t.Context().Err() == nil; n++ {
			r := shopRequest{begin: time.Now(), item: fmt.Sprint("order-", n)}
			r.release, r.err = c.order(t.Context(), r.item)
			c.mu.Lock()
			c.requests = append(c.requests, r)
			c.mu.Unlock()
			time.Sleep(50 * time.Millisecond)
		}
	})
	loops.Go(func() {
		for t.Context().Err() == nil {
			c.recordVerdict(t)
			time.Sleep(time.Second)
		}
	})
	return c
}

func (c *shopClient) order(ctx context.Context, item string) (release string, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://shop.localhost/orders", strings.NewReader(item))
	if err != nil {
		return "", err
	}
	res, err := c.http.Do(req)
	if err != nil {
		return "", err
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusCreated {
		return "", fmt.Errorf("the response is %s", res.Status)
	}
	var body struct {
		Release string `json:"release"`
	}
	err = json.NewDecoder(res.Body).Decode(&body)
	return body.Release, err
}

func (c *shopClient) recordVerdict(t *testing.T) {
	t.Helper()
	begin := time.Now()
	problems, err := statusProblems(t, c.node().Socket)
	if err != nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.verdicts = append(c.verdicts, shopVerdict{begin: begin, end: time.Now(), problems: problems})
}

// node returns the manager that the client uses.
func (c *shopClient) node() harness.Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.via
}

func (c *shopClient) use(manager harness.Node) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.via = manager
}

// finished returns the finished requests that began after a time.
func (c *shopClient) finished(after time.Time) []shopRequest {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(c.requests), func(r shopRequest) bool { return r.begin.Before(after) })
}

// since counts the finished requests that began after a time, and returns those that failed.
func (c *shopClient) since(after time.Time) (requests int, failed []shopRequest) {
	all := c.finished(after)
	requests = len(all)
	return requests, slices.DeleteFunc(all, func(r shopRequest) bool { return r.err == nil })
}

// acknowledged returns the items of all orders that the shop has confirmed.
func (c *shopClient) acknowledged() []string {
	var items []string
	for _, r := range c.finished(time.Time{}) {
		if r.err == nil {
			items = append(items, r.item)
		}
	}
	return items
}

// duringOutages returns the verdicts given when every request had failed for shopReportedAfter, and requests went on
// failing for shopRecoveryLag.
func (c *shopClient) duringOutages(after time.Time) []shopVerdict {
	c.mu.Lock()
	verdicts := slices.Clone(c.verdicts)
	c.mu.Unlock()
	var out []shopVerdict
	var first time.Time // of the current series of failures
	for _, r := range c.finished(after) {
		if r.err == nil {
			first = time.Time{}
			continue
		}
		if first.IsZero() {
			first = r.begin
		}
		for len(verdicts) > 0 && r.begin.Sub(verdicts[0].end) >= shopRecoveryLag {
			if verdicts[0].begin.Sub(first) >= shopReportedAfter {
				out = append(out, verdicts[0])
			}
			verdicts = verdicts[1:]
		}
	}
	return out
}

func (c *shopClient) checksDuringOutages(after time.Time) int { return len(c.duringOutages(after)) }

func (c *shopClient) wantOutagesReported(t *testing.T, after time.Time) {
	t.Helper()
	for _, v := range c.duringOutages(after) {
		if len(v.problems) == 0 {
			t.Errorf("at %s the client had failed for %s or longer, and status reported no problem", v.begin.Format(harness.TimeFormat),
				shopReportedAfter)
		}
	}
}

// wantNoProblemReported fails the test if status has named a problem since a time.
func (c *shopClient) wantNoProblemReported(t *testing.T, after time.Time) {
	t.Helper()
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, v := range c.verdicts {
		if v.begin.After(after) && len(v.problems) > 0 {
			t.Errorf("at %s nothing was broken, and status reported %q", v.begin.Format(harness.TimeFormat), v.problems)
			return
		}
	}
}
