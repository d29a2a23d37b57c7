package admissionrules_test

import (
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/admissionrules"
)

// TestRestrictedLabels tries to claim another team's Traefik route.
func TestRestrictedLabels(t *testing.T) {
	setting, err := admissionrules.Read(&skepv1.RuleSetting{Rule: admissionrules.RestrictedLabels, Values: []string{
		"Traefik.**", "traefik.enable=*", "traefik.http.routers.shop-*.rule=Host(`*.shop.example`)",
		"traefik.http.routers.shop-*.rule=Host(`shop.example`) && PathPrefix(`/*`)", "tier=web", "tier=db",
	}})
	if err != nil {
		t.Fatal(err)
	}
	set := admissionrules.Set{Admission: &skepv1.AdmissionRules{Rules: []*skepv1.RuleSetting{setting}}}
	const rule = "traefik.http.routers.shop-web.rule"
	for _, c := range []struct {
		key, value string
		allowed    bool
	}{
		{"traefik.enable", "true", true},
		{rule, "Host(`www.shop.example`)", true},
		{rule, "Host(`shop.example`)  &&  PathPrefix(`/api/v1`)", true},
		{"tier", "db", true},
		{"owner", "anyone", true},
		{"tier", "cache", false},
		{rule, "Host(`blog.example`)", false},
		{rule, "Host(`blog.example`) || Host(`a.shop.example`)", false},
		{rule, "Host(`blog.example`,`a.shop.example`)", false},
		{rule, "Host(`a.shop.example`)\n|| Host(`blog.example`)", false},
		{rule, "Host(`www.shopXexample`)", false},
		{"traefik.http.routers.blog.rule", "Host(`www.shop.example`)", false},
		{"TRAEFIK.HTTP.routers.blog.Rule", "Host(`blog.example`)", false},
		{"traefik.http.routers.shop-web.priority", "9999", false},
	} {
		labels := map[string]string{c.key: c.value}
		for _, spec := range []*api.ServiceSpec{
			{Annotations: &api.Annotations{Name: "shop_web", Labels: labels}},
			{Task: &api.TaskSpec{Runtime: &api.TaskSpec_Container{Container: &api.ContainerSpec{Labels: labels}}}},
		} {
			if err := admissionrules.Refusal("shop_web", set.Check(nil, spec)); (err == nil) != c.allowed {
				t.Errorf("%s=%s: %v", c.key, c.value, err)
			}
		}
	}
}
