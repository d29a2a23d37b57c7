package gitstacks_test

import (
	"context"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/platform/wire"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// Docker's client removes a stack service by service, and so does every other.
func TestRemovedStackStaysRemoved(t *testing.T) {
	s := newSwarm(t, "https://git.example/shop")
	job := wire.WithPrincipal(t.Context(), &skepv1.Person{Who: "task skep-git_shop.1.abc"})
	create := func(ctx context.Context, name string) (string, error) {
		spec := fixture.Spec(name, fixture.WithLabel(stackname.Label, "shop"))
		created, err := s.ops.CreateService(ctx, &api.CreateServiceRequest{Spec: spec})
		return created.GetService().GetId(), err
	}
	createAndRemove := func(ctx context.Context, name string) {
		t.Helper()
		id, err := create(job, name)
		if err == nil {
			_, err = s.ops.RemoveService(ctx, &api.RemoveServiceRequest{ServiceId: id})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	createAndRemove(job, "shop_pruned")
	last, err := create(job, "shop_db")
	createAndRemove(t.Context(), "shop_web")
	if err != nil || s.record().GetPaused() {
		t.Fatalf("paused (%t) while the stack has a service: %v", s.record().GetPaused(), err)
	}

	_, err = s.ops.RemoveService(t.Context(), &api.RemoveServiceRequest{ServiceId: last})
	if err != nil || !s.record().GetPaused() {
		t.Fatalf("not paused after the removal: %v", err)
	}
	deployment := wire.WithPrincipal(t.Context(), &skepv1.Person{Who: "task skep-git_shop.1.abc", Deployment: "d1"})
	_, err = create(deployment, "shop_web")
	fixture.WantStatus(t, err, codes.FailedPrecondition, "stack shop was removed or paused: to deploy it, run `skep git resume shop`")

	_, err = s.git.ControlGit(t.Context(), &skepv1.ControlGitRequest{Stack: "shop", Action: skepv1.ControlGitRequest_RESUME})
	if r := s.record(); err != nil || r.GetPaused() || r.GetStackRemoved() || r.GetForcedSync() == 0 {
		t.Fatalf("after resuming: %v, %v", r, err)
	}

	_, err = s.git.ControlGit(t.Context(), &skepv1.ControlGitRequest{Stack: "shop", Action: skepv1.ControlGitRequest_PAUSE})
	fixture.WantStatus(t, err, codes.OK, "")
	_, err = create(deployment, "shop_web") // a first deployment that was under way
	fixture.WantStatus(t, err, codes.FailedPrecondition, "stack shop was removed or paused…")
}
