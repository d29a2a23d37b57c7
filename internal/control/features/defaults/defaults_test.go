package defaults_test

import (
	"context"
	"crypto/rand"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/defaults"
	"github.com/skep-dev/skep/internal/control/insight"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
	"github.com/skep-dev/skep/internal/platform/wire"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// TestDefaults sets defaults for containers, looks at what they would change and have changed, and has
// services do without them.
func TestDefaults(t *testing.T) {
	state := fixture.NewState(t)
	o := ops.New(ops.Config{State: state, Membership: fixture.Members(nil)})
	defaults := defaults.New(state, rand.Reader)
	change := func(req *skepv1.ChangeDefaultsRequest) string {
		t.Helper()
		resp, err := defaults.ChangeDefaults(t.Context(), req)
		if err != nil {
			return err.Error()
		}
		var out []string
		for _, s := range resp.GetServices() {
			out = append(out, strings.Join(append([]string{s.GetName()}, s.GetGets()...), " "))
		}
		return strings.Join(out, "; ")
	}
	create := func(ctx context.Context, name string, edits ...func(*api.ServiceSpec)) error {
		_, err := o.CreateService(ctx, &api.CreateServiceRequest{Spec: fixture.Spec(name, edits...)})
		return err
	}
	for _, name := range []string{"shop_web", "shop_db", "blog"} {
		fixture.WantStatus(t, create(t.Context(), name), codes.OK, "")
	}

	if got := change(&skepv1.ChangeDefaultsRequest{
		Stack: "shop", Set: []string{"read-only"}, DryRun: true,
	}); got != "shop_db read-only; shop_web read-only" {
		t.Errorf("a dry run says %q", got)
	}
	if resp, err := defaults.ListDefaults(t.Context(), nil); err != nil || len(resp.GetDefaults()) != 0 {
		t.Errorf("a dry run sets %v, %v", resp, err)
	}
	change(&skepv1.ChangeDefaultsRequest{Stack: "shop", Set: []string{"read-only"}})
	if got := change(&skepv1.ChangeDefaultsRequest{Set: []string{"no-new-privileges"}, DryRun: true}); !strings.HasPrefix(got,
		"blog no-new-privileges; ") {
		t.Errorf("a dry run for all says %q", got)
	}
	if got := change(&skepv1.ChangeDefaultsRequest{Remove: []string{"privileged"}}); !strings.Contains(got,
		`there is no default "privileged"`) {
		t.Error(got)
	}

	// What `docker service inspect` asks for shows what applies; what updates start from does not.
	for _, applied := range []bool{true, false} {
		resp, err := o.GetService(t.Context(),
			&api.GetServiceRequest{ServiceId: state.View().IDByName(model.Services, "shop_web"), InsertDefaults: applied})
		if err != nil || resp.GetService().GetSpec().GetTask().GetContainer().GetReadOnly() != applied {
			t.Errorf("with defaults inserted %v: %v, %v", applied, resp, err)
		}
	}

	operator := wire.WithPrincipal(t.Context(), &skepv1.Person{Who: "bee", Role: "operator"})
	without := fixture.WithLabel(containeropt.NoDefaultLabel, "read-only")
	fixture.WantStatus(t, create(operator, "shop_cache", without), codes.PermissionDenied,
		"service shop_cache: default read-only refuses label skep.no-default=read-only: leave the label out, or have an admin deploy "+
			"the service or change the default (skep defaults)")
	fixture.WantStatus(t, create(operator, "cache", without), codes.OK, "")
	admin := wire.WithPrincipal(t.Context(), &skepv1.Person{Who: "root", Role: "admin"})
	fixture.WantStatus(t, create(admin, "shop_cache", without), codes.OK, "")
	fixture.WantStatus(t, create(admin, "x", fixture.WithLabel(containeropt.NoDefaultLabel, "readonly")), codes.InvalidArgument,
		`service x: label skep.no-default=readonly: there is no default "readonly": `+
			`choose from read-only, no-new-privileges, cap-drop, userns, or all`)

	insight := insight.New(state, fixture.Members(nil))
	e, err := insight.Explain(t.Context(), &skepv1.ExplainRequest{Target: "shop_web"})
	if err != nil || !slices.Contains(e.GetNotes(), "its containers get by default: read-only (see `skep defaults ls`)") {
		t.Errorf("explained as %v, %v", e.GetNotes(), err)
	}
}

// Defaults apply to a stack in every spelling, so every spelling must change the same ones.
func TestDefaultsIgnoreCase(t *testing.T) {
	state := fixture.NewState(t)
	defaults := defaults.New(state, rand.Reader)
	for _, req := range []*skepv1.ChangeDefaultsRequest{
		{Stack: "Shop", Set: []string{"read-only"}},
		{Stack: "shop", Remove: []string{"read-only"}},
	} {
		_, err := defaults.ChangeDefaults(t.Context(), req)
		fixture.WantStatus(t, err, codes.OK, "")
	}
	if left := state.View().Defaults(); len(left) != 0 {
		t.Errorf("defaults are left: %v", left)
	}
}
