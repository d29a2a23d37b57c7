package gitstacks_test

import (
	"crypto/rand"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/gitstacks"
	"github.com/skep-dev/skep/internal/core/release/gitsource"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// TestRefusedRequests: a request that is refused changes nothing.
func TestRefusedRequests(t *testing.T) {
	state := fixture.NewState(t, &api.Service{Id: "job", Spec: gitsource.JobSpec("shop")})
	held := &skepv1.GitRecord{
		Source: &skepv1.GitSource{Stack: "shop", Url: "https://git.example/shop"}, ServiceId: "job", Hold: true,
		Status: &skepv1.GitStatus{State: skepv1.GitStatus_HELD, Attempted: &skepv1.GitCommit{Id: "abc123"}},
	}
	put := func(tx *store.Tx) error { return gitsource.Records().Put(tx, rand.Reader, "shop", held) }
	if _, err := state.Update(t.Context(), put); err != nil {
		t.Fatal(err)
	}
	server := gitstacks.New(state, nil, rand.Reader)
	for want, req := range map[string]*skepv1.ControlGitRequest{
		"nothing was accepted":   {Accept: true, HeldCommit: "def"},
		"set accept":             {HeldCommit: "abc"},
		"need their own request": {ApplyVariables: true, Protect: new(true)},
		"runs no commit":         {ApplyVariables: true},
	} {
		req.Stack = "shop"
		if _, err := server.ControlGit(t.Context(), req); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v: got %v, want %q", req, err, want)
		}
	}
	info, err := server.ControlGit(t.Context(), &skepv1.ControlGitRequest{Stack: "shop", Accept: true, HeldCommit: "abc"})
	if err != nil || info.GetSync() != 1 || info.GetProtect() {
		t.Errorf("got %v, %v", info, err)
	}
	_, err = server.ControlGit(t.Context(), &skepv1.ControlGitRequest{Stack: "shop", ApplyVariables: true})
	fixture.WantStatus(t, err, codes.FailedPrecondition,
		"stack shop is being checked or deployed: try again once `skep git ls shop` shows the result")
}
