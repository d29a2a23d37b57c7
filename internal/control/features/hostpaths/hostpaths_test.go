package hostpaths_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/hostpaths"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func request(paths ...string) *skepv1.FindHostPathsRequest {
	return &skepv1.FindHostPathsRequest{Paths: paths, Services: []string{"shop_web"}}
}

func TestNodesThatCannotAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := func(name, level string) *api.Node {
			n := fixture.SkepNode(name, api.NodeRole_WORKER, "1.2.0", level)
			n.Description.Hostname = name
			return n
		}
		down := node("down", "22")
		down.Status.State = api.NodeStatus_DOWN
		state := fixture.NewState(t, node("new", "22"), node("slow", "22"), node("old", "21"), node("docker", ""), down)
		got, err := hostpaths.New(state, func(ctx context.Context, id string, _ *skepv1.VolumeCall) (*skepv1.VolumeReply, error) {
			if id == "slow" {
				<-ctx.Done()
			}
			return &skepv1.VolumeReply{Paths: []string{"/a", "/unasked"}, DockerWrites: []string{"/a", "/unasked"}}, ctx.Err()
		}).FindHostPaths(t.Context(), request("/a", "/b"))
		want := &skepv1.FindHostPathsResponse{
			Paths:      []*skepv1.HostPath{{Path: "/a", Nodes: []string{"new"}, DockerWritesOn: []string{"new"}}, {Path: "/b"}},
			Unanswered: []string{"docker", "down", "old", "slow"},
		}
		if diff := cmp.Diff(want, got, protocmp.Transform()); err != nil || diff != "" {
			t.Error(err, diff)
		}
	})
}

func TestRefusals(t *testing.T) {
	operator, _, state := fixture.Teams(t)
	server := hostpaths.New(state, nil)
	if _, err := server.FindHostPaths(operator, request("/srv")); status.Code(err) != codes.PermissionDenied {
		t.Errorf("an operator: %v", err)
	}
	for name, req := range map[string]*skepv1.FindHostPathsRequest{
		"relative":   request("data"),
		"long":       request(strings.Repeat("/a", 3000)),
		"many":       request(slices.Repeat([]string{"/a"}, 257)...),
		"no service": {Paths: []string{"/a"}},
	} {
		if _, err := server.FindHostPaths(t.Context(), req); status.Code(err) != codes.InvalidArgument {
			t.Errorf("%s: %v", name, err)
		}
	}
}
