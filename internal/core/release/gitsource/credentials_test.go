package gitsource_test

import (
	"bytes"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
)

func report(r *skepv1.GitRecord, request uint64, hasWorked bool) {
	status := &skepv1.GitStatus{FetchError: "refused", Plan: &skepv1.GitPlan{Request: request, Error: "refused"}}
	if hasWorked {
		status = &skepv1.GitStatus{Plan: &skepv1.GitPlan{Request: request, Commit: &skepv1.GitCommit{Id: "c"}}}
	}
	gitsource.ConcludeTrial(r, status)
	r.Status = status
}

func TestOnlyAWorkingTokenReplacesTheOldOne(t *testing.T) {
	r := &skepv1.GitRecord{Token: "good", PlanRequest: 1}
	rotate := func(token string) {
		gitsource.ReplaceToken(r, token)
		r.PlanRequest++
	}
	rotate("wrong")
	rotate("also wrong")
	report(r, 1, true) // made with the old token
	report(r, 3, false)
	if r.GetToken() != "good" || r.GetStatus().GetFetchError() != "" {
		t.Errorf("after two wrong tokens: %q, with the error %q", r.GetToken(), r.GetStatus().GetFetchError())
	}
	rotate("new")
	report(r, 4, true)
	r.PlanRequest++
	report(r, 5, false) // the server is down
	if r.GetToken() != "new" {
		t.Errorf("after a token that has worked: %q", r.GetToken())
	}
}

func TestOldDeployKeyIsOfferedUntilTheNewOneWorks(t *testing.T) {
	r := &skepv1.GitRecord{KeySeed: []byte("a")}
	want := func(when, keys string) {
		t.Helper()
		if got := bytes.Join(gitsource.KeySeeds(r), nil); string(got) != keys {
			t.Errorf("%s: the job offers %s, want %s", when, got, keys)
		}
	}
	gitsource.ReplaceKey(r, []byte("b"))
	gitsource.ReplaceKey(r, []byte("c"))
	want("after two rotations", "cba")
	r.PlanRequest++
	want("for a plan", "c")
	report(r, 1, false)
	want("after a refusal", "cba")
	r.PlanRequest++
	report(r, 2, true)
	want("after a success", "c")
}
