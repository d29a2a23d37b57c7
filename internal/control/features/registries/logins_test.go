package registries_test

import (
	"crypto/rand"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/registries"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/core/image/logins"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func TestLogins(t *testing.T) {
	state := fixture.NewState(t, fixture.WithRoot(fixture.NewRoot(t)), fixture.SkepNode("1", api.NodeRole_MANAGER, "1.3.0", "23"))
	o := registries.New(state, rand.Reader)
	bee := &skepv1.RegistryLogin{Registry: "registry.test", Username: "bee", Password: "honey"}
	for _, wrong := range []*skepv1.RegistryLogin{
		nil, {Registry: "https://registry.test", Username: "bee", Password: "honey"}, {Registry: "registry.test", Username: "bee"},
	} {
		_, err := o.SetLogin(t.Context(), &skepv1.SetLoginRequest{Login: wrong})
		fixture.WantStatus(t, err, codes.InvalidArgument, "…")
	}
	if _, err := o.SetLogin(t.Context(), &skepv1.SetLoginRequest{Login: bee}); err != nil {
		t.Fatal(err)
	}
	list, err := o.ListLogins(t.Context(), nil)
	if err != nil || len(list.GetLogins()) != 1 || strings.Contains(list.String(), "honey") || list.GetLogins()[0].GetUsername() != "bee" {
		t.Errorf("%v, %v", list, err)
	}
	// Listing the records does not reveal it either.
	all, err := ops.New(ops.Config{State: state}).ListResources(t.Context(),
		&api.ListResourcesRequest{Filters: &api.ListResourcesRequest_Filters{Kind: logins.Kind}})
	if err != nil || len(all.GetResources()) != 1 || all.GetResources()[0].GetPayload() != nil {
		t.Errorf("%v, %v", all, err)
	}
	found, err := o.FindLogin(t.Context(), &skepv1.FindLoginRequest{Image: "registry.test/app:1"})
	if err != nil || found.GetLogin().GetPassword() != "honey" {
		t.Errorf("%v, %v", found, err)
	}
	if _, err := o.RemoveLogin(t.Context(), &skepv1.RemoveLoginRequest{Registry: "registry.test"}); err != nil {
		t.Error(err)
	}
	_, err = o.RemoveLogin(t.Context(), &skepv1.RemoveLoginRequest{Registry: "registry.test"})
	fixture.WantStatus(t, err, codes.NotFound, "the swarm has no credentials for registry registry.test")
}

// TestLoginsOfTeams: each team asks registries with its own credentials, and never with another's.
func TestLoginsOfTeams(t *testing.T) {
	_, _, state := fixture.Teams(t)
	o := registries.New(state, rand.Reader)
	set := func(registry, stack string) {
		t.Helper()
		l := &skepv1.RegistryLogin{Registry: registry, Username: "user of " + stack, Password: "honey", Stack: stack}
		if _, err := o.SetLogin(t.Context(), &skepv1.SetLoginRequest{Login: l}); err != nil {
			t.Fatal(err)
		}
	}
	set("registry.test", "shop")
	set("common.test", "")
	set("common.test", "blog")
	for _, c := range []struct{ who, image, want string }{
		{"anna", "registry.test/app", "user of shop"},
		{"bert", "registry.test/app", ""},
		{"anna", "common.test/app", "user of "},
		{"bert", "common.test/app", "user of blog"},
		{"", "registry.test/app", "user of shop"},
	} {
		ctx := t.Context()
		if c.who != "" {
			ctx = fixture.As(ctx, c.who)
		}
		found, err := o.FindLogin(ctx, &skepv1.FindLoginRequest{Image: c.image})
		if err != nil || found.GetLogin().GetUsername() != c.want {
			t.Errorf("%s asks for %s: %v, %v, want %q", c.who, c.image, found, err, c.want)
		}
	}
}
