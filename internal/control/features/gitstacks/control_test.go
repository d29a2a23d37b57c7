package gitstacks_test

import (
	"crypto/rand"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/gitstacks"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/gitsource"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// TestJobOnOldNode: it would ignore the setting, and deploy the commits that the user expects to be held.
func TestJobOnOldNode(t *testing.T) {
	task := fixture.Task("t", "job", 1, api.TaskState_RUNNING, api.TaskState_RUNNING)
	task.NodeId = "w1"
	job := &api.Service{Id: "job", Spec: gitsource.JobSpec("shop")}
	state := fixture.NewState(t, job, fixture.SkepNode("w1", api.NodeRole_WORKER, "1.0.0", "20"), task)
	fixture.RaiseLevel(t, state, feature.LevelNewest)
	source := &skepv1.GitSource{Stack: "shop", Url: "https://git.example/shop"}
	if _, err := state.Update(t.Context(), func(tx *store.Tx) error {
		return gitsource.Records().Put(tx, rand.Reader, "shop", &skepv1.GitRecord{Source: source, ServiceId: "job"})
	}); err != nil {
		t.Fatal(err)
	}
	server := gitstacks.New(state, nil, rand.Reader)
	_, err := server.ControlGit(t.Context(), &skepv1.ControlGitRequest{Stack: "shop", Hold: skepv1.ControlGitRequest_HOLD_ON})
	fixture.WantStatus(t, err, codes.FailedPrecondition, "the job of stack shop runs on node hostw1, which is too old for held commits: "+
		"upgrade that node, or have an admin move the job with `skep restart skep-git_shop`")
	info, err := server.PutGit(t.Context(), &skepv1.PutGitRequest{Source: source, Pause: true})
	if err != nil || info.GetHold() || info.GetPaused() || info.GetPlanRequest() > 0 {
		t.Errorf("got %v, %v", info, err)
	}
}

// TestRefusedRequests: a request that is refused changes nothing.
func TestRefusedRequests(t *testing.T) {
	state := fixture.NewState(t, &api.Service{Id: "job", Spec: gitsource.JobSpec("shop")})
	fixture.RaiseLevel(t, state, feature.LevelNewest)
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
