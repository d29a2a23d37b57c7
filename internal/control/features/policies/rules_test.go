package policies_test

import (
	"crypto/rand"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/policies"
	"github.com/skep-dev/skep/internal/control/insight"
	"github.com/skep-dev/skep/internal/control/ops"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// ruled returns how a rule is set, and the services that break it.
func ruled(t *testing.T, resp *skepv1.ListPoliciesResponse, rule string) string {
	t.Helper()
	for _, p := range resp.GetPolicies() {
		if p.GetRule() == rule {
			words := []string{p.GetMode()}
			for _, f := range p.GetFindings() {
				words = append(words, f.GetService()+": "+f.GetWhat())
			}
			return strings.Join(words, ", ")
		}
	}
	t.Fatalf("there is no rule %s", rule)
	return ""
}

// TestPolicies follows a rule through its life: tried, set, in the way of services, and taken back.
func TestPolicies(t *testing.T) {
	newer := fixture.Node("1", api.NodeRole_MANAGER, api.NodeStatus_READY)
	newer.Description.Engine = &api.EngineDescription{Labels: map[string]string{feature.LevelLabel: "4"}}
	state := fixture.NewState(t, fixture.Service("old", "old", fixture.WithContainer(func(c *api.ContainerSpec) { c.Image = "nginx" })),
		newer, fixture.Node("2", api.NodeRole_MANAGER, api.NodeStatus_READY))
	o, policies := ops.New(ops.Config{State: state, Membership: fixture.Members(nil)}), policies.NewRules(state, rand.Reader)
	change := func(req *skepv1.ChangePoliciesRequest) *skepv1.ListPoliciesResponse {
		t.Helper()
		resp, err := policies.ChangePolicies(t.Context(), req)
		if err != nil {
			t.Fatal(err)
		}
		return resp
	}
	create := func(name, image string) error {
		_, err := o.CreateService(t.Context(),
			&api.CreateServiceRequest{Spec: fixture.Spec(name, fixture.WithContainer(func(c *api.ContainerSpec) { c.Image = image }))})
		return err
	}
	rule := []*skepv1.RuleSetting{{Rule: "no-floating-tags", Except: []string{"monitoring"}}}

	if got := ruled(t, change(&skepv1.ChangePoliciesRequest{Set: rule, DryRun: true}),
		"no-floating-tags"); got != "enforce, old: image nginx:latest" {
		t.Errorf("tried: %s", got)
	}
	fixture.WantStatus(t, create("free", "nginx"), codes.OK, "")
	if got := ruled(t, change(&skepv1.ChangePoliciesRequest{Set: rule}),
		"no-floating-tags"); got != "enforce, free: image nginx:latest, old: image nginx:latest" {
		t.Errorf("set: %s", got)
	}
	fixture.WantStatus(t, create("web", "nginx:latest"), codes.PermissionDenied,
		"service web: rule no-floating-tags refuses image nginx:latest: …")
	fixture.WantStatus(t, create("monitoring_web", "nginx:latest"), codes.OK, "")
	fixture.WantStatus(t, create("web", "nginx:1.29"), codes.OK, "")

	update := func(edit func(*api.ServiceSpec)) error {
		stored := state.View().Service("old")
		next := model.Clone(stored.GetSpec())
		edit(next)
		_, err := o.UpdateService(t.Context(),
			&api.UpdateServiceRequest{ServiceId: "old", ServiceVersion: stored.GetMeta().GetVersion(), Spec: next})
		return err
	}
	fixture.WantStatus(t, update(func(s *api.ServiceSpec) { s.GetReplicated().Replicas = 5 }), codes.OK, "")
	fixture.WantStatus(t, update(fixture.WithContainer(func(c *api.ContainerSpec) { c.Image = "redis" })), codes.PermissionDenied,
		"service old: rule no-floating-tags refuses image redis:latest: …")

	insight, err := insight.New(state, fixture.Members(nil)).Explain(t.Context(), &skepv1.ExplainRequest{Target: "old"})
	if err != nil || !strings.Contains(strings.Join(insight.GetNotes(), "\n"), "rule no-floating-tags warns of image nginx:latest") {
		t.Errorf("explained: %v, %v", insight.GetNotes(), err)
	}
	change(&skepv1.ChangePoliciesRequest{Remove: []string{"no-floating-tags"}})
	fixture.WantStatus(t, create("again", "nginx"), codes.OK, "")
}

// TestPoliciesAndConsents says the same by either command.
func TestPoliciesAndConsents(t *testing.T) {
	state := fixture.NewState(t)
	o := ops.New(ops.Config{State: state, Membership: fixture.Members(nil)})
	policies, consents := policies.NewRules(state, rand.Reader), policies.NewConsents(state, rand.Reader)
	for i, step := range []struct {
		set           *skepv1.RuleSetting // by skep policy
		remove        string
		allow, refuse []string // by skep allow and skep disallow
		mode          string
		ai, shop      codes.Code // what comes of services that want a device
	}{
		{mode: "enforce", ai: codes.PermissionDenied, shop: codes.PermissionDenied},
		{allow: []string{"devices"}, mode: "off"},
		{set: &skepv1.RuleSetting{Rule: "no-devices", Except: []string{"ai"}}, mode: "enforce", shop: codes.PermissionDenied},
		{refuse: []string{"devices"}, mode: "enforce", ai: codes.PermissionDenied, shop: codes.PermissionDenied},
		{remove: "no-devices", mode: "off"},
		{set: &skepv1.RuleSetting{Rule: "no-devices"}, mode: "enforce", ai: codes.PermissionDenied, shop: codes.PermissionDenied},
	} {
		if step.allow != nil || step.refuse != nil {
			change(t, consents, step.allow, step.refuse)
		}
		req := new(skepv1.ChangePoliciesRequest)
		if step.set != nil {
			req.Set = append(req.Set, step.set)
		}
		if step.remove != "" {
			req.Remove = append(req.Remove, step.remove)
		}
		resp, err := policies.ChangePolicies(t.Context(), req)
		if err != nil {
			t.Fatal(err)
		}
		if mode, _, _ := strings.Cut(ruled(t, resp, "no-devices"), ","); mode != step.mode {
			t.Errorf("step %d: the rule is in mode %s, want %s", i, mode, step.mode)
		}
		for name, want := range map[string]codes.Code{"ai_one": step.ai, "shop_one": step.shop} {
			made, err := o.CreateService(t.Context(),
				&api.CreateServiceRequest{Spec: fixture.Spec(name, fixture.WithLabel("skep.device", "/dev/null"))})
			fixture.WantStatus(t, err, want, "service "+name+
				": label skep.device=/dev/null needs an administrator's consent, which this swarm has not given: run `skep allow devices`")
			if err == nil {
				_, err = o.RemoveService(t.Context(), &api.RemoveServiceRequest{ServiceId: made.GetService().GetId()})
				fixture.WantStatus(t, err, codes.OK, "")
			}
		}
	}
}

// TestPolicyFile sets exactly what a file says, and leaves the consents alone that it does not name.
func TestPolicyFile(t *testing.T) {
	_, state := fixture.NewOps(t, nil)
	policies := policies.NewRules(state, rand.Reader)
	for _, req := range []*skepv1.ChangePoliciesRequest{
		{Set: []*skepv1.RuleSetting{{Rule: "no-low-ports"}, {Rule: "limits-required"}}, Remove: []string{"no-devices"}},
		{Set: []*skepv1.RuleSetting{{Rule: "no-low-ports", Warn: true}}, Only: true},
	} {
		if _, err := policies.ChangePolicies(t.Context(), req); err != nil {
			t.Fatal(err)
		}
	}
	resp, err := policies.ListPolicies(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	for rule, want := range map[string]admissionrules.Mode{
		"no-low-ports": admissionrules.Warn, "limits-required": admissionrules.Off, "no-devices": admissionrules.Off, "no-privileged": admissionrules.Enforce,
	} {
		if got := ruled(t, resp, rule); got != string(want) {
			t.Errorf("%s: %s, want %s", rule, got, want)
		}
	}
	_, err = policies.ChangePolicies(t.Context(), &skepv1.ChangePoliciesRequest{Remove: []string{"no-ports"}})
	fixture.WantStatus(t, err, codes.InvalidArgument, "there is no rule \"no-ports\": choose from …")
}
