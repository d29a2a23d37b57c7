package apigrant

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/stackname"
)

func TestParse(t *testing.T) {
	for _, c := range []struct {
		name   string
		labels map[string]string
		want   string
	}{
		{"shop_ci", nil, "none"},
		{"Shop_ci", map[string]string{Label: "operator"}, "operator of shop"},
		{"shop_my_ci", map[string]string{Label: "viewer"}, "viewer of shop_my"},
		{"shop_my_ci", map[string]string{Label: "viewer", stackname.Label: "shop"}, "viewer of shop"},
		{"shop_ci", map[string]string{Label: "viewer", stackname.Label: "blog"}, "viewer of shop"},
		{"proxy", map[string]string{Label: "discovery", StacksLabel: "*"}, "discovery of all stacks"},
		{"proxy", map[string]string{Label: "discovery", StacksLabel: "shop, Blog,shop"}, "discovery of blog, shop"},
		{"proxy", map[string]string{Label: "discovery"}, "the service is in none"},
		{"shop_ci", map[string]string{Label: "admin"}, "must be discovery, viewer or operator"},
		{"shop_ci", map[string]string{Label: "viewer", StacksLabel: ""}, "must be * or a list"},
		{"shop_ci", map[string]string{Label: "viewer", StacksLabel: "shop,*"}, "must be * or a list"},
		{"shop_ci", map[string]string{StacksLabel: "shop"}, "no effect without"},
	} {
		g, err := Parse(&api.Annotations{Name: c.name, Labels: c.labels})
		if err == nil && g.String() != c.want || err != nil && (g.Level != None || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s with %v: %v, %v, want %s", c.name, c.labels, g, err, c.want)
		}
	}
}

// FuzzParse checks that only "*" grants the whole swarm, and that the default is the service's own stack.
func FuzzParse(f *testing.F) {
	f.Add("shop_ci", "shop", "shop,blog")
	f.Add("_", "", ",")
	f.Fuzz(func(t *testing.T, name, stack, list string) {
		a := &api.Annotations{Name: name, Labels: map[string]string{Label: "viewer", stackname.Label: stack}}
		if g := Of(a); !g.Within(name) {
			t.Errorf("%q gets %v", name, g)
		}
		a.Labels[StacksLabel] = list
		if g := Of(a); g.Level != None && len(g.Stacks) == 0 && strings.TrimSpace(list) != "*" {
			t.Errorf("%q grants %v", list, g)
		}
	})
}
