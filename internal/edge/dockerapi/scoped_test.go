package dockerapi

import (
	"crypto/rand"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/authz"
	"github.com/skep-dev/skep/internal/edge/httpapi"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// TestScopedExec checks what a team's operator may run in its containers, in every encoding that a node accepts.
func TestScopedExec(t *testing.T) {
	ctx, _, state := fixture.Teams(t)
	if _, err := state.Update(ctx, func(tx *store.Tx) error {
		return tx.SetAdmission(rand.Reader, &skepv1.AdmissionRules{Rules: []*skepv1.RuleSetting{{Rule: admissionrules.NoRoot, Stacks: []string{"shop"}}}})
	}); err != nil {
		t.Fatal(err)
	}
	utf16 := func(ascii string) string { return "\xff\xfe" + strings.Join(strings.Split(ascii, ""), "\x00") + "\x00" }
	for _, c := range []struct {
		service, body string
		allowed       bool
	}{
		{"shop_web", `{"Cmd":["id"]}`, true},
		{"shop_web", utf16(`{"Cmd":["id"],"User":"70"}`), true},
		{"shop_web", `{"Cmd":["id"],"Privileged":true}`, false},
		{"shop_web", "\ufeff" + `{"Cmd":["id"],"Privileged":true}`, false},
		{"shop_web", utf16(`{"Cmd":["id"],"Privileged":true}`), false},
		{"shop_web", `{"Cmd":["id"],"User":"0"}`, false},
		{"blog_web", `{"Cmd":["id"],"User":"0"}`, true},
	} {
		r := httptest.NewRequestWithContext(ctx, http.MethodPost, "/containers/x/exec", strings.NewReader(c.body))
		r.Header.Set("Content-Type", "application/json")
		w, spec := httptest.NewRecorder(), fixture.Spec(c.service)
		task := &api.Task{ServiceAnnotations: spec.GetAnnotations(), Spec: spec.GetTask()}
		err := admitEntry(w, r, &authz.View{State: state.View()}, task, "/containers/{name...}/exec")
		if (err == nil) != c.allowed || err != nil && model.KindOf(err) != model.Denied {
			t.Errorf("%q in %s: %v", c.body, c.service, err)
		}
		var passed container.ExecCreateRequest
		if err == nil && (httpapi.ReadJSON(w, r, &passed) != nil || len(passed.Cmd) != 1) {
			t.Errorf("%q reaches the node as %+v", c.body, passed)
		}
	}
}
