package ui_test

import (
	"crypto/rand"
	"html"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/store"
)

func (b *bench) editGit(t *testing.T, edit func(*skepv1.GitRecord)) {
	t.Helper()
	b.change(t, func(tx *store.Tx) error {
		r := gitsource.Records().Get(tx.Snapshot(), "shop")
		edit(r)
		return gitsource.Records().Put(tx, rand.Reader, "shop", r)
	})
}

// serveControl has job answer each request to the git job. It returns the last request.
func (b *bench) serveControl(job func()) *skepv1.ControlGitRequest {
	req := new(skepv1.ControlGitRequest)
	b.serve("POST /skep/v1/git/{name}/control", req, func(*http.Request) (proto.Message, error) {
		job()
		return &skepv1.GitInfo{Sync: 1}, nil
	})
	return req
}

// plan returns the plan of a form, and adds the plan's hidden fields to the form.
func (b *bench) plan(t *testing.T, form url.Values) string {
	t.Helper()
	_, _, page := b.request(t, "plan", form)
	for _, m := range regexp.MustCompile(`type="hidden" name="(\w+)" value="([^"]*)"`).FindAllStringSubmatch(page, -1) {
		form.Set(m[1], html.UnescapeString(m[2]))
	}
	return page
}

func (b *bench) wantRedirect(t *testing.T, form url.Values, to string) {
	t.Helper()
	if status, header, page := b.request(t, "apply", form); header.Get("Location") != to {
		t.Fatalf("status %d leads to %q, want %q\n%s", status, header.Get("Location"), to, page)
	}
}

func wantRequest(t *testing.T, want, got proto.Message) {
	t.Helper()
	if diff := cmp.Diff(want, got, protocmp.Transform()); diff != "" {
		t.Errorf("the request differs:\n%s", diff)
	}
}

func TestRetry(t *testing.T) {
	b, commit := newShop(t), &skepv1.GitCommit{Id: "3f2a91c0000", Subject: "Add search"}
	const failure = "exit 3; last log lines: no such setting"
	b.connect(t, &skepv1.GitStatus{State: skepv1.GitStatus_FAILED, Head: commit, Attempted: commit, Error: failure, SummaryId: "one"})
	b.putSummary(t, &skepv1.DeploymentSummary{Id: "one", Attempt: "first", Commit: commit, State: deployments.Failed})
	b.change(t, func(tx *store.Tx) error {
		ended := task("ended", slices.Collect(tx.Snapshot().ServicesOfStack("shop"))[0], 1, api.TaskState_FAILED)
		ended.DesiredState, ended.Status.Err = api.TaskState_SHUTDOWN, failure
		return tx.Create(ended)
	})
	for _, path := range []string{"overview", "stack?name=shop"} {
		wantTexts(t, b.page(t, path), `deployment?id=one&amp;name=shop">View deployment`, ">Retry<", "<samp>no such setting</samp>",
			"Stack shop: a commit failed to deploy</h3>")
	}
	b.needs = "Needs the role operator"
	for _, path := range []string{"overview", "stack?name=shop"} {
		wantTexts(t, b.page(t, path), "Commit 3f2a91c failed. The stack runs", "!no such setting")
	}
	b.needs = ""
	sent := b.serveControl(func() {
		b.putSummary(t, &skepv1.DeploymentSummary{Id: "one", Attempt: "second", Commit: commit, State: deployments.Preparing})
	})
	form := url.Values{"action": {"sync"}, "stack": {"shop"}}
	wantTexts(t, b.plan(t, form), "branch main of https://git.test/shop.git", "3f2a91c Add search", "skep git sync shop")
	b.wantRedirect(t, form, "deployment?id=one&name=shop")
	wantRequest(t, &skepv1.ControlGitRequest{Stack: "shop"}, sent)

	b.editGit(t, func(r *skepv1.GitRecord) { r.Paused = true })
	wantTexts(t, b.plan(t, form), "stack shop is paused", "!plan-apply")
	form.Set("stack", "blog")
	wantTexts(t, b.plan(t, form), "stack blog does not follow a branch")
}

func TestDeployWithoutNewCommit(t *testing.T) {
	b := newShop(t)
	b.connect(t, &skepv1.GitStatus{})
	b.serveControl(func() {
		b.editGit(t, func(r *skepv1.GitRecord) { r.Status = &skepv1.GitStatus{Synced: 1, FetchError: "the server is down"} })
	})
	form := url.Values{"action": {"sync"}, "stack": {"shop"}}
	b.plan(t, form)
	_, _, page := b.request(t, "apply", form)
	wantTexts(t, page, "Nothing was deployed", "the server is down")
}

func TestAccept(t *testing.T) {
	b, first, second := newShop(t), &skepv1.GitCommit{Id: "1111111aaaa"}, &skepv1.GitCommit{Id: "2222222bbbb"}
	b.connect(t, &skepv1.GitStatus{State: skepv1.GitStatus_HELD, Attempted: first, Error: "shop_db no longer mounts volume data"})
	sent := b.serveControl(func() {
		b.putSummary(t, &skepv1.DeploymentSummary{Id: "two", Attempt: "first", Commit: second, State: deployments.Preparing})
	})
	wantTexts(t, b.page(t, "stack?name=shop"), ">Accept<", ">Deploy<")
	form := url.Values{"action": {"accept"}, "stack": {"shop"}}
	wantTexts(t, b.plan(t, form), "no longer mounts volume data", "--commit 1111111")

	b.editGit(t, func(r *skepv1.GitRecord) { r.Status.Attempted = second })
	if status, _, page := b.request(t, "apply", form); status != http.StatusConflict || sent.GetAccept() {
		t.Errorf("a commit whose warning was not shown: status %d\n%s", status, page)
	}
	b.plan(t, form)
	b.wantRedirect(t, form, "deployment?id=two&name=shop")
	wantRequest(t, &skepv1.ControlGitRequest{Stack: "shop", Accept: true, HeldCommit: second.GetId()}, sent)
}
