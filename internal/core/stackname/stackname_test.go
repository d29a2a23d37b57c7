package stackname

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/skep-dev/skep/api"
)

func TestOwner(t *testing.T) {
	stacks := []string{"Shop", "shop_eu", "blog"}
	for name, want := range map[string][2]string{ // of an object, and of an image
		"shop_web":                        {"shop", "shop"},
		"SHOP_web":                        {"shop", "shop"},
		"shop_eu_web":                     {"shop_eu", "shop_eu"},
		"shop_eu":                         {"shop", "shop"},
		"shop-web":                        {"", "shop"},
		"blog/web":                        {"", "blog"},
		"registry.example:5000/shop/web":  {"", "shop"},
		"registry.example/library/blog-a": {"", "blog"},
		"shop":                            {},
		"shop_":                           {},
		"shopping_web":                    {},
		"":                                {},
	} {
		if got := [2]string{Owner(name, stacks), ImageOwner(name, stacks)}; got != want {
			t.Errorf("%q: owners are %q, want %q", name, got, want)
		}
	}
}

func TestOfServiceNeedsNameAndLabel(t *testing.T) {
	for name, want := range map[string]string{"shop_web": "shop", "Shop_web": "shop", "shop": "", "web": "", "shopping_web": ""} {
		if got := OfService(&api.Annotations{Name: name, Labels: map[string]string{Label: "shop"}}); got != want {
			t.Errorf("%s: stack %q, want %q", name, got, want)
		}
	}
	if got := OfService(&api.Annotations{Name: "shop_web"}); got != "" {
		t.Errorf("without a label: stack %q", got)
	}
}

// A name that a user's scope accepts for a stack must be subject to that stack's rules, however they look it up.
func TestDefinitionsAgree(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		stack := rapid.StringMatching(`[aA_]{0,3}`).Draw(t, "stack")
		name := rapid.StringMatching(`[aA_]{0,6}`).Draw(t, "name")
		contains := Contains(stack, name)
		owns := Owner(name, []string{stack}) != ""
		candidate := slices.Contains(Candidates(name), Key(stack))
		if contains != owns || contains != candidate {
			t.Fatalf("Contains says %v, Owner %v, Candidates %v", contains, owns, candidate)
		}
	})
}
