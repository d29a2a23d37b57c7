package slotvolumes_test

import (
	"context"
	"crypto/rand"
	"slices"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/slotvolumes"
	"github.com/skep-dev/skep/internal/core/storage/anonymous"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func TestScopedUserDismissesAnonymousVolumes(t *testing.T) {
	anna, _, state := fixture.Teams(t)
	server := slotvolumes.New(state, rand.Reader, nil)
	server.MeasureAnonymous = func(context.Context, []*api.Task) []*skepv1.AnonymousVolume {
		return []*skepv1.AnonymousVolume{{Path: "/cache", Files: 1}, {Path: "/unused"}}
	}
	if _, err := server.DismissVolumes(anna, &skepv1.SlotSelector{Service: "shop_web"}); err != nil {
		t.Fatal(err)
	}
	_, err := server.DismissVolumes(anna, &skepv1.SlotSelector{Service: "blog_web"})
	if status.Code(err) != codes.NotFound {
		t.Errorf("the service of another team: %v", err)
	}
	own, other := anonymous.Dismissed(state.View(), "shop_web"), anonymous.Dismissed(state.View(), "blog_web")
	if !slices.Equal(own, []string{"/cache"}) || len(other) > 0 {
		t.Errorf("dismissed %v of the user's service, and %v of another", own, other)
	}
}

func TestDismissalSparesDatabases(t *testing.T) {
	anna, _, state := fixture.Teams(t)
	server := slotvolumes.New(state, rand.Reader, nil)
	server.MeasureAnonymous = func(context.Context, []*api.Task) []*skepv1.AnonymousVolume {
		return []*skepv1.AnonymousVolume{
			{Path: anonymous.Layer, Files: 1}, {Path: "/code", Files: 1, Kept: true}, {Path: "/db", Files: 1, Kept: true, Example: "/PG_VERSION"},
		}
	}
	for _, step := range []struct {
		fresh bool
		want  []string
	}{
		{false, []string{anonymous.Layer}}, {false, []string{anonymous.Layer}}, {true, []string{anonymous.Layer, "/code"}},
	} {
		if _, err := server.DismissVolumes(anna, &skepv1.SlotSelector{Service: "shop_web", Fresh: step.fresh}); err != nil {
			t.Fatal(err)
		}
		if got := anonymous.Dismissed(state.View(), "shop_web"); !slices.Equal(got, step.want) {
			t.Errorf("dismissed %v, want %v", got, step.want)
		}
	}
}
