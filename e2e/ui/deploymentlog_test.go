package ui

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/httpapi"
)

// TestBrowserDeploymentLog follows a log of the largest size, through a retry and the loss of the log.
func TestBrowserDeploymentLog(t *testing.T) {
	p := newPages(t)
	var current atomic.Pointer[skepv1.GetDeploymentLogResponse]
	put := func(state deployments.State, attempt, text, missing string) {
		d := &skepv1.DeploymentSummary{Stack: "shop", Id: "one", Message: "Release", State: state, Started: timestamppb.New(p.now)}
		current.Store(&skepv1.GetDeploymentLogResponse{Summary: d, Attempt: attempt, Text: text, Missing: missing})
		p.change(t, "", func(tx *store.Tx) error { return deployments.PutSummary(tx, rand.Reader, d) })
	}
	respond := func(w http.ResponseWriter, r *http.Request) error {
		log, offset := current.Load(), 0
		if r.URL.Query().Get("attempt") == log.GetAttempt() {
			offset, _ = strconv.Atoi(r.URL.Query().Get("offset"))
		}
		_, err := fmt.Fprint(w, protojson.Format(&skepv1.GetDeploymentLogResponse{
			Summary: log.GetSummary(), Attempt: log.GetAttempt(), Missing: log.GetMissing(),
			Text: log.GetText()[offset:], Offset: uint64(len(log.GetText())),
		}))
		return err
	}
	p.router.Add(httpapi.Route{Pattern: "GET /skep/v1/stacks/{name}/summaries/{id}/log", Role: users.Viewer, Handler: respond})
	b := newTab(t, 1280, 768)
	const box = "document.getElementById('log-text')"
	wantLog := func(text string, isAtEnd bool) {
		t.Helper()
		harness.Eventually(t, 20*time.Second, "the page has the log", func() error {
			got := js[string](t, b, "((e) => [e.textContent.length, e.scrollHeight - e.scrollTop - e.clientHeight < 30].join())("+box+")")
			if got != fmt.Sprint(len(text), ",", isAtEnd) {
				return harness.Unexpected(got, nil)
			}
			return nil
		})
	}

	text := strings.Repeat("x", 100<<10) + "\n"
	text += strings.Repeat("#7 1.5 <img src=x> compiling a package\n", (2*deployments.LogPartBytes-len(text))/39)
	put(deployments.Preparing, "first", text, "")
	began := time.Now()
	b.do(t, chromedp.Navigate(p.url+"deployment?name=shop&id=one"))
	wantLog(text, true)
	t.Logf("%d bytes are shown after %s", len(text), time.Since(began).Round(time.Millisecond))
	text += "half a"
	put(deployments.Preparing, "first", text, "")
	wantLog(text, true)

	t.Log("A user who has scrolled up stays there.")
	js[bool](t, b, "("+box+".scrollTop = 0, true)")
	text += " line\nno such package\n"
	put(deployments.BuildFailed, "first", text, "")
	wantLog(text, false)
	if js[string](t, b, box+".textContent") != text || js[bool](t, b, "document.querySelector('img') !== null") {
		t.Error("the page has changed the log")
	}

	put(deployments.Preparing, "second", "again\n", "")
	wantLog("again\n", true)
	put(deployments.Failed, "third", "", "the log is gone: node m2 no longer has it")
	b.shows(t, 20*time.Second, "The log is gone: node m2 no longer has it.")
}
