package ui_test

import (
	"crypto/rand"
	"net/http"
	"net/url"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/release/deployments"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/core/store"
)

// serveVariables serves some variables of the stack shop. It returns a form for them, and the last request to change
// them.
func (b *bench) serveVariables(t *testing.T) (url.Values, *skepv1.SetVariablesRequest) {
	t.Helper()
	stored := &skepv1.StackVariables{
		Stack: "shop", Values: map[string]string{"KEY": "hunter2\nmore", "MODE": "slow", "OLD": "1"},
		Authors:  map[string]*skepv1.VariableAuthor{"KEY": {User: "root", Admin: true}, "MODE": {User: "olga"}},
		Previous: map[string]*skepv1.PreviousValue{"KEY": {Value: "hunter1", Author: &skepv1.VariableAuthor{User: "olga"}}},
	}
	form := url.Values{"action": {"variables"}, "stack": {"shop"}}
	b.change(t, func(tx *store.Tx) error { return variables.Records().Put(tx, rand.Reader, "shop", stored) })
	b.serve("GET /skep/v1/variables", nil, func(*http.Request) (proto.Message, error) {
		if form.Get("button") != "values" {
			t.Error("a plan that shows no values is audited as a read of them")
		}
		return &skepv1.ListVariablesResponse{Stacks: []*skepv1.StackVariables{stored}}, nil
	})
	req := new(skepv1.SetVariablesRequest)
	b.serve("POST /skep/v1/variables/{name}", req, func(*http.Request) (proto.Message, error) {
		return &skepv1.SetVariablesResponse{Changed: true}, nil
	})
	return form, req
}

func TestVariablesDialog(t *testing.T) {
	b := newShop(t)
	form, sent := b.serveVariables(t)
	wantTexts(t, b.plan(t, form), "KEY=(hidden)", "!hunter2", "MODE (olga)", "Show values", "!plan-apply")
	for text, want := range map[string]string{
		"KEY":              "has no value",
		"A=1\nA=2":         "is listed twice",
		"RENAMED=(hidden)": "only stands for a stored value",
		"KEY=(hidden)x":    "only stands for a stored value",
		"1A=x":             "is not a name of a variable",
	} {
		form.Set("variables", text)
		wantTexts(t, b.plan(t, form), want, "!plan-apply")
	}

	form.Set("variables", "KEY=(hidden)\r\nMODE=fast\r\nNEW=\"a\\nb\"\r\n")
	want := &skepv1.SetVariablesRequest{Stack: "shop", Set: map[string]string{"MODE": "fast", "NEW": "a\nb"}, Remove: []string{"OLD"}}
	wantTexts(t, b.plan(t, form), "change MODE, last set by operator olga", "add NEW", "remove OLD", "the next deployment of shop applies",
		"skep env set shop MODE=VALUE NEW=VALUE", "!Save and apply")
	b.wantRedirect(t, form, "stack?name=shop")
	wantRequest(t, want, sent)

	t.Log("Showing the values keeps the edits, and is no edit itself.")
	form.Set("button", "values")
	wantTexts(t, b.plan(t, form), `KEY="hunter2\nmore"`+"\nMODE=fast", "!change KEY", "change MODE", `!type="hidden" name="button"`)
}

func TestRestoreVariable(t *testing.T) {
	b := newShop(t)
	form, sent := b.serveVariables(t)
	wantTexts(t, b.plan(t, form), "<option>KEY</option>", "!<option>MODE", "!hunter1")
	form.Set("variables", "KEY=(hidden)\nMODE=(hidden)\nOLD=(hidden)\n")
	form.Set("restore", "(none)")
	wantTexts(t, b.plan(t, form), "!plan-apply")
	form.Set("restore", "KEY")
	wantTexts(t, b.plan(t, form), "roll KEY back to its previous value, set by operator olga", "skep env rollback shop KEY", "!hunter1")
	b.wantRedirect(t, form, "stack?name=shop")
	wantRequest(t, &skepv1.SetVariablesRequest{Stack: "shop", Restore: []string{"KEY"}}, sent)
}

func TestSaveAndApply(t *testing.T) {
	b, commit := newShop(t), &skepv1.GitCommit{Id: "3f2a91c0000", Subject: "Add search"}
	b.connect(t, &skepv1.GitStatus{State: skepv1.GitStatus_DEPLOYED, Head: commit, Attempted: commit, Deployed: commit})
	b.putSummary(t, &skepv1.DeploymentSummary{Id: "one", Commit: commit, State: deployments.Deployed, Revision: 1})
	control := b.serveControl(func() {
		b.putSummary(t, &skepv1.DeploymentSummary{Id: "again", Attempt: "first", Commit: commit, State: deployments.Preparing})
	})
	form, sent := b.serveVariables(t)
	b.plan(t, form)
	form.Set("variables", "KEY=(hidden)\nMODE=fast\nOLD=(hidden)\n")
	wantTexts(t, b.plan(t, form), ">Save and apply<", ">Save<", "3f2a91c Add search", "skep env apply shop")
	want := &skepv1.SetVariablesRequest{Stack: "shop", Set: map[string]string{"MODE": "fast"}}

	form.Set("button", "save")
	b.wantRedirect(t, form, "stack?name=shop")
	wantRequest(t, want, sent)
	wantRequest(t, new(skepv1.ControlGitRequest), control)

	sent.Reset()
	form.Del("button")
	b.wantRedirect(t, form, "deployment?id=again&name=shop")
	wantRequest(t, want, sent)
	wantRequest(t, &skepv1.ControlGitRequest{Stack: "shop", ApplyVariables: true}, control)
}
