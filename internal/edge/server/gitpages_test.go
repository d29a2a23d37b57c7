package server_test

import (
	"crypto/rand"
	"net/http"
	"strings"
	"testing"

	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
)

// TestPageOfGitStack shows a viewer the commit that runs and why a newer one does not, as text and without the token.
func TestPageOfGitStack(t *testing.T) {
	b, c, _ := withPages(t)
	web := simpleService("shop_web", 1)
	web.Labels = map[string]string{stackname.Label: "shop"}
	must[client.ServiceCreateResult](t)(c.ServiceCreate(t.Context(), client.ServiceCreateOptions{Spec: web}))
	bad := &skepv1.GitCommit{Id: "77c01de0", Subject: "New theme"}
	if _, err := b.state.Update(t.Context(), func(tx *store.Tx) error {
		if err := tx.Create(&api.Service{Id: "job", Spec: gitsource.JobSpec("shop")}); err != nil {
			return err
		}
		return gitsource.Records().Put(tx, rand.Reader, "shop", &skepv1.GitRecord{
			Source: &skepv1.GitSource{Stack: "shop", Url: "https://sesame@git.example/shop", Branch: "main"}, Token: "sesame", ServiceId: "job",
			Status: &skepv1.GitStatus{
				Deployed: &skepv1.GitCommit{Id: "3f2a91c0", Subject: "Fix <script>"}, Head: bad, Attempted: bad,
				State: skepv1.GitStatus_FAILED, Error: "shop_web did not become ready",
			},
		})
	}); err != nil {
		t.Fatal(err)
	}
	b.role = "viewer"
	status, page, _ := b.do("GET", "stack?name=shop", nil)
	wantAll(t, page, "main of https://***@git.example/shop", "3f2a91c Fix &lt;script&gt;", "77c01de failed: shop_web did not become ready")
	if status != http.StatusOK || strings.Contains(page, "sesame") {
		t.Errorf("%d %s", status, page)
	}
	for state, texts := range map[skepv1.GitStatus_State][]string{
		skepv1.GitStatus_HELD:    {"Commit held", "77c01de is held", "skep git sync --accept shop", "db loses its volume"},
		skepv1.GitStatus_WAITING: {"Commit waiting", "77c01de waits"},
	} {
		must[*store.Snapshot](t)(b.state.Update(t.Context(), func(tx *store.Tx) error {
			r := gitsource.Records().Get(tx.Snapshot(), "shop")
			r.Status.State, r.Status.Warnings = state, []*skepv1.Warning{{Code: "mount-replaced", Text: "db loses its volume"}}
			return gitsource.Records().Put(tx, rand.Reader, "shop", r)
		}))
		_, page, _ = b.do("GET", "stack?name=shop", nil)
		wantAll(t, page, texts...)
	}
}
