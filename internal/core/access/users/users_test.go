package users

import (
	"crypto/rand"
	"slices"
	"testing"
	"time"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
)

func TestScope(t *testing.T) {
	for _, c := range []struct {
		name        string
		own, others []string
		holds, not  []string
	}{
		{"whole swarm", nil, []string{"shop"}, []string{"shop_web", "web", ""}, nil},
		{
			"one stack",
			[]string{"shop"},
			nil,
			[]string{"shop_web", "shop_db_password", "shop_default", "SHOP_web", "shop__x"},
			[]string{"shop", "shop_", "shop-web", "shopping_web", "web", "blog_web", "xshop_web", ""},
		},
		{
			"a stack whose name begins like another's",
			[]string{"shop"},
			[]string{"shop_x", "blog"},
			[]string{"shop_web", "shop_xy", "shop_x"},
			[]string{"shop_x_web", "SHOP_X_web", "blog_web"},
		},
		{"the other one", []string{"shop_x"}, []string{"shop"}, []string{"shop_x_web"}, []string{"shop_web", "shop_x"}},
		{"both", []string{"shop", "shop_x"}, nil, []string{"shop_web", "shop_x_web"}, []string{"blog_web"}},
		{"capitals", []string{"Shop"}, []string{"sHOP"}, []string{"shop_web", "Shop_web"}, []string{"shop"}},
	} {
		s := NewScope(c.own, c.others)
		for _, name := range c.holds {
			if !s.Holds(name) {
				t.Errorf("%s: does not hold %q", c.name, name)
			}
		}
		for _, name := range c.not {
			if s.Holds(name) {
				t.Errorf("%s: holds %q", c.name, name)
			}
		}
	}
}

// TestAccess: what a user may do follows from the user's record alone, whatever the caller claims.
func TestAccess(t *testing.T) {
	tx := store.Begin(store.Empty(), 1, time.Unix(0, 0))
	put := func(u *skepv1.User) {
		t.Helper()
		if err := Put(tx, rand.Reader, u); err != nil {
			t.Fatal(err)
		}
	}
	put(&skepv1.User{
		Name: "alice", Role: "operator", Stacks: []string{"shop"}, Certificates: []*skepv1.UserCertificate{{Digest: "1a"}, {Digest: "2b"}},
	})
	put(&skepv1.User{Name: "bob", Role: "admin", Certificates: []*skepv1.UserCertificate{{Digest: "3c"}}})
	put(&skepv1.User{Name: "carol", Role: "viewer", Stacks: []string{"shop_x"}, Certificates: []*skepv1.UserCertificate{{Digest: "4d"}}})
	s := tx.Snapshot()
	for _, c := range []struct {
		name   string
		person *skepv1.Person
		role   Role
		stacks []string
		denied bool
	}{
		{"a node", nil, Admin, nil, false},
		{"a local admin", &skepv1.Person{Who: "uid=0", Role: "admin"}, Admin, nil, false},
		{"a certificate with a role", &skepv1.Person{Who: "cn=x", Role: "viewer"}, Viewer, nil, false},
		{"nobody", new(skepv1.Person), NoRole, nil, false},
		{"a user", &skepv1.Person{Role: "admin", User: "alice", Certificate: "2b"}, Operator, []string{"shop"}, false},
		{"in capitals", &skepv1.Person{User: "ALICE", Certificate: "1a"}, Operator, []string{"shop"}, false},
		{"without scope", &skepv1.Person{User: "bob", Certificate: "3c"}, Admin, nil, false},
		{"another's certificate", &skepv1.Person{Role: "admin", User: "alice", Certificate: "3c"}, NoRole, nil, true},
		{"no certificate", &skepv1.Person{Role: "admin", User: "alice"}, NoRole, nil, true},
		{"removed", &skepv1.Person{Role: "admin", User: "dave", Certificate: "1a"}, NoRole, nil, true},
	} {
		got, err := AccessOf(s, c.person)
		if got.Role != c.role || !slices.Equal(got.Scope.Stacks(), c.stacks) || (model.KindOf(err) == model.Denied) != c.denied ||
			(err != nil) != c.denied {
			t.Errorf("%s: %v %q, %v", c.name, got.Role, got.Scope.Stacks(), err)
		}
	}
	alice, err := AccessOf(s, &skepv1.Person{User: "alice", Certificate: "1a"})
	if err != nil || !alice.Scope.Holds("shop_web") || alice.Scope.Holds("shop_x_web") {
		t.Errorf("shop_x is another user's stack: %+v, %v", alice, err)
	}
	if err := Remove(tx, "Alice"); err != nil {
		t.Fatal(err)
	}
	if _, err := AccessOf(tx.Snapshot(), &skepv1.Person{User: "alice", Certificate: "1a"}); model.KindOf(err) != model.Denied {
		t.Errorf("removed: %v", err)
	}
	if err := Remove(tx, "alice"); model.KindOf(err) != model.NotFound {
		t.Errorf("removed twice: %v", err)
	}
}

func TestImagesOfScopes(t *testing.T) {
	s := NewScope([]string{"shop"}, []string{"shop-x", "blog"})
	for name, want := range map[string]bool{
		"shop-web:1": true, "shop_web": true, "shop/web:1": true, "registry.example:5000/shop/web": true, "docker.io/library/shop-web:1": true,
		"localhost/shop-web": true,
		"shop":               false, "shop:1": false, "shopping-web": false, "blog-web": false, "shop-x-web:1": false, "nginx": false,
		"registry.example/web": false,
	} {
		if s.HoldsImage(name) != want {
			t.Errorf("%s is in the scope: %v", name, !want)
		}
	}
}
