package dockerapi

import (
	"log/slog"
	"testing"

	"github.com/skep-dev/skep/internal/edge/dockerapi/local"
	"github.com/skep-dev/skep/internal/edge/ui"
)

// TestEveryRouteKnowsScopes wants a decision about callers whose scope is some stacks for every route that they
// have the role for, and none for routes that are not there.
func TestEveryRouteKnowsScopes(t *testing.T) {
	a := New(Config{Daemon: factsOnly{}, Log: slog.New(slog.DiscardHandler)})
	a.Register(local.New(local.Config{}).Register)
	a.Register(ui.New(ui.Config{}).Register)
	a.Handler()
	left := newScopeRules()
	for _, route := range a.router.Routes() {
		rule, decided := left[route]
		switch role := a.grants.of(route).role; {
		case !decided && role < Admin:
			t.Errorf("%s: scopes.go says nothing about callers with a scope: does it tell them, or let them change, what other stacks have?", route)
		case role == Admin && rule == kept:
			t.Errorf("%s is for admins, who have no scope, but scopes.go lets callers with a scope have it", route)
		}
		delete(left, route)
	}
	for route := range left {
		t.Errorf("scopes.go decides about %s, which is no route", route)
	}
}
