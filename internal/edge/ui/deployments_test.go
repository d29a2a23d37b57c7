package ui_test

import (
	"crypto/rand"
	"encoding/base64"
	"errors"
	"html"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/users"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/release/history"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/sim/clitest"
)

func ofShop(name string) *api.Service {
	s := service("shop_"+name, 0)
	s.Spec.Annotations.Labels = map[string]string{stackname.Label: "shop"}
	return s
}

// newShop returns a bench at the newest feature level, with the stack shop.
func newShop(t *testing.T) *bench {
	t.Helper()
	b := newBench(t, node("n1"))
	b.change(t, func(tx *store.Tx) error {
		return errors.Join(tx.Create(ofShop("web")), history.Record(tx, history.Author{Who: "cn=ann", Message: "First release"}))
	})
	return b
}

func (b *bench) putSummary(t *testing.T, d *skepv1.DeploymentSummary) {
	t.Helper()
	d.Stack, d.Started = "shop", timestamppb.New(time.Now().Add(-74*time.Second))
	if !deployments.IsOpen(d) {
		d.Ended = timestamppb.New(d.GetStarted().AsTime().Add(74 * time.Second))
	}
	b.change(t, func(tx *store.Tx) error { return deployments.PutSummary(tx, rand.Reader, d) })
}

// serve adds a route to the API. It decodes the body into req, unless that is nil, and responds with the result of
// respond.
func (b *bench) serve(pattern string, req proto.Message, respond func(*http.Request) (proto.Message, error)) {
	b.router.Add(httpapi.Route{Pattern: pattern, Role: users.Viewer, Handler: func(w http.ResponseWriter, r *http.Request) error {
		body, err := io.ReadAll(r.Body)
		if err == nil && req != nil {
			err = protojson.Unmarshal(body, req)
		}
		if err != nil {
			return err
		}
		resp, err := respond(r)
		if err == nil {
			w.Header().Set("Content-Type", "application/json")
			_, err = io.WriteString(w, protojson.Format(resp))
		}
		return err
	}})
}

// request sends a form, or a GET if that is nil, and follows no redirect.
func (b *bench) request(t *testing.T, path string, form url.Values) (status int, header http.Header, body string) {
	t.Helper()
	method := http.MethodPost
	if form == nil {
		method = http.MethodGet
	}
	req, err := http.NewRequestWithContext(t.Context(), method, b.URL+"/skep/v1/ui/"+path, strings.NewReader(form.Encode()))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	resp, err := http.DefaultTransport.RoundTrip(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	clitest.CheckDialog(t, string(data))
	return resp.StatusCode, resp.Header, string(data)
}

// wantTexts checks the text of a page, without its tags. A text that begins with ! must be nowhere in the page.
func wantTexts(t *testing.T, page string, texts ...string) {
	t.Helper()
	plain := html.UnescapeString(regexp.MustCompile(`<[^>]*>`).ReplaceAllString(page, ""))
	for _, text := range texts {
		if unwanted, ok := strings.CutPrefix(text, "!"); ok == strings.Contains(plain+page, unwanted) {
			t.Errorf("want %q in\n%s", text, plain)
		}
	}
}

func TestDeploymentPages(t *testing.T) {
	const evil, key = "<img src=x> `quoted`", "0123456789abcdef0123456789abcdef"
	b := newShop(t)
	b.putSummary(t, &skepv1.DeploymentSummary{
		Id: "failed", State: deployments.RolledBack, Revision: 7, LogKey: []byte(key), WarningCount: 2, Warnings: []string{"a <img> port is open"},
		Commit: &skepv1.GitCommit{Id: "3f2a91c0000", Subject: evil, Author: "Ann <img>"}, Error: "no such column <img>",
		RolledBack: []string{"shop_web"}, Kept: []*skepv1.KeptService{{Name: "shop_db", Reason: "writes to a volume"}},
	})
	never := []string{"!<img src=x> `quoted`</", "!" + key, "!" + base64.StdEncoding.EncodeToString([]byte(key))}
	const one = "deployment?name=shop&id=failed"
	everyone := []string{"3f2a91c " + evil, "Rolled back", "1m14s"}
	details := []string{"Ann <img>", "2 warnings", "Rolled back: shop_web", "shop_db (writes to a volume)", "The stack now runs First release"}
	for _, path := range []string{"stack?name=shop", one} {
		page := b.page(t, path)
		wantTexts(t, page, append(everyone, never...)...)
		if strings.Contains(page, "<img") {
			t.Errorf("%s has a tag that is a user's text", path)
		}
	}
	wantTexts(t, b.page(t, one), append(details, "no such column <img>", "port is open", "deploymentlog?id=failed")...)

	b.needs = "Needs the role operator"
	wantTexts(t, b.page(t, "stack?name=shop"), append(everyone, "!no such column")...)
	wantTexts(t, b.page(t, one), append(details, b.needs, "!no such column", "!port is open", "!deploymentlog?")...)
	for _, path := range []string{"deployment?name=shop&id=other", "deployment?name=blog&id=failed", "deployment?name=shop"} {
		wantTexts(t, b.page(t, path), "has no such deployment", "!3f2a91c")
	}
}

func TestDeploymentList(t *testing.T) {
	b := newShop(t)
	for id := range strings.FieldsSeq("a b c d e f") {
		b.putSummary(t, &skepv1.DeploymentSummary{Id: id, Message: "Release " + id, State: deployments.Deployed, Revision: 1})
	}
	wantTexts(t, b.page(t, "stack?name=shop"), "Release f", "Release b", "!Release a", "Show all 6", "!Deployment in progress")
	wantTexts(t, b.page(t, "stack?name=shop&deployments=all"), "Release a")
	b.putSummary(t, &skepv1.DeploymentSummary{Id: "building", State: deployments.Preparing})
	wantTexts(t, b.page(t, "stack?name=shop"), "Deployment in progress", "View deployment", "deployment?id=building")

	b.change(t, func(tx *store.Tx) error { return tx.Remove(model.Services, "id-shop_web") })
	wantTexts(t, b.page(t, "stack?name=shop"), "There is no stack shop", "Release f")
	wantTexts(t, b.page(t, "deployment?name=shop&id=f"), "Release f", "Deployed")
}

func TestDeploymentLog(t *testing.T) {
	b := newShop(t)
	b.serve("GET /skep/v1/stacks/{name}/summaries/{id}/log", nil, func(r *http.Request) (proto.Message, error) {
		if r.PathValue("name") != "shop" {
			return nil, model.Errorf(model.Denied, "permission denied")
		}
		return &skepv1.GetDeploymentLogResponse{
			Summary: &skepv1.DeploymentSummary{Stack: "shop", Id: "one", State: deployments.Preparing}, Missing: "the disk is full",
			Text: "<b> from " + r.URL.Query().Get("offset") + " of " + r.URL.Query().Get("attempt") + "\n", Attempt: "second", Offset: 9,
		}, nil
	})
	const want = `{"text":"\u003cb\u003e from 4 of first\n","attempt":"second","offset":9,"missing":"The disk is full","open":true}`
	if got := b.page(t, "deploymentlog?name=shop&id=one&attempt=first&offset=4"); got != want {
		t.Errorf("got %s", got)
	}
	_, header, file := b.request(t, "deploymentlog?name=shop&id=one&format=text", nil)
	if header.Get("Content-Disposition") != "attachment; filename=shop-one.log" || !strings.HasSuffix(file, "\n[the disk is full]\n") {
		t.Errorf("the download is %q, with %v", file, header)
	}
	for query, want := range map[string]int{"name=blog&id=one": http.StatusForbidden, "name=shop": http.StatusBadRequest} {
		if status, _, body := b.request(t, "deploymentlog?"+query, nil); status != want {
			t.Errorf("%s: status %d, %s", query, status, body)
		}
	}
}

// TestStackNumbering has a stack whose revision 3 is revision 2 of its failing service.
func TestStackNumbering(t *testing.T) {
	b := newShop(t)
	b.Clock = func() time.Time { return time.Now().Add(-2 * time.Minute) }
	db := ofShop("db")
	db.Spec.GetReplicated().Replicas, db.Spec.GetTask().GetContainer().Image = 1, "db@sha256:"+strings.Repeat("a", 64)
	b.change(t, func(tx *store.Tx) error {
		return errors.Join(tx.Create(db), history.Record(tx, history.Author{Who: "cn=bob"}))
	})
	b.change(t, func(tx *store.Tx) error {
		next := model.Clone(tx.Snapshot().Service(db.GetId()))
		next.Spec.GetTask().GetContainer().Image = "db@sha256:" + strings.Repeat("b", 64)
		failed := task("t1", next, 1, api.TaskState_REJECTED)
		failed.Status.Err, failed.Status.Timestamp = "no such image", timestamppb.New(time.Now().Add(-time.Minute))
		return errors.Join(tx.Update(next), tx.Create(failed), history.Record(tx, history.Author{Who: "cn=ann", Message: "3f2a91c Add search"}))
	})
	wantTexts(t, b.page(t, "stack?name=shop"), "Likely cause: 3f2a91c Add search in shop_db", "Roll back shop_db to its revision 1",
		"!>Roll back<", "<strong>3f2a91c Add search</strong>", "Revision 3, by cn=ann",
		"shop_db: new image", "!→ db@sha256")
	wantTexts(t, b.page(t, "service?name=shop_db"), "Roll back to revision 1", "Revision 2, by cn=ann")
}

// connect makes the stack shop follow a branch, with a job that runs.
func (b *bench) connect(t *testing.T, status *skepv1.GitStatus) {
	t.Helper()
	source := &skepv1.GitSource{Stack: "shop", Url: "https://git.test/shop.git", Branch: "main"}
	job := &api.Service{Id: "job", Spec: gitsource.JobSpec("shop")}
	b.change(t, func(tx *store.Tx) error {
		return errors.Join(tx.Create(job),
			gitsource.Records().Put(tx, rand.Reader, "shop", &skepv1.GitRecord{Source: source, ServiceId: "job", Status: status}))
	})
}

func TestStackServesAfterFailedMigration(t *testing.T) {
	web, migrate := ofShop("web"), ofShop("migrate")
	web.Spec.GetReplicated().Replicas, migrate.Spec.GetReplicated().Replicas = 1, 1
	migrate.Spec.Annotations.Labels[workload.RunOnceLabel] = "true"
	migrate.Spec.Task.Restart = &api.RestartPolicy{Condition: api.RestartPolicy_NONE}
	failed := task("t2", migrate, 1, api.TaskState_FAILED)
	failed.DesiredState = api.TaskState_SHUTDOWN
	b := newBench(t, node("n1"), web, migrate, task("t1", web, 1, api.TaskState_RUNNING), failed)
	wantTexts(t, b.page(t, "stacks"), "Job failed", "!Failed")
	wantTexts(t, newBench(t, node("n1"), migrate, failed).page(t, "stacks"), "Failed")
}
