package stackvariables_test

import (
	"crypto/rand"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc/codes"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/stackvariables"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// An operator of shop can name any number of stacks that begin with shop_.
func TestVariablesOfATeamAreBounded(t *testing.T) {
	_, _, state := fixture.Teams(t)
	server, large := stackvariables.New(state, rand.Reader), map[string]string{"A": strings.Repeat("x", 255<<10)}
	change := func(user string, req *skepv1.SetVariablesRequest) error {
		_, err := server.SetVariables(fixture.As(t.Context(), user), req)
		return err
	}
	for i := range 64 {
		fixture.WantStatus(t, change("anna", &skepv1.SetVariablesRequest{Stack: fmt.Sprint("shop_", i), Set: large}), codes.OK, "")
	}
	next := &skepv1.SetVariablesRequest{Stack: "shop", Set: large}
	fixture.WantStatus(t, change("anna", next), codes.ResourceExhausted, "stack shop: the stored variables of its team would exceed…")
	other := &skepv1.SetVariablesRequest{Stack: "shop_1", Set: map[string]string{"A": strings.Repeat("y", 255<<10)}}
	fixture.WantStatus(t, change("anna", other), codes.OK, "") // without a previous value
	fixture.WantStatus(t, change("bert", &skepv1.SetVariablesRequest{Stack: "blog", Set: large}), codes.OK, "")
	fixture.WantStatus(t, change("anna", &skepv1.SetVariablesRequest{Stack: "shop_0", Remove: []string{"A"}}), codes.OK, "")
	fixture.WantStatus(t, change("anna", next), codes.OK, "")
}

func TestPreviousValues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, _, state := fixture.Teams(t)
		server := stackvariables.New(state, rand.Reader)
		change := func(user string, req *skepv1.SetVariablesRequest) error {
			req.Stack = "shop"
			_, err := server.SetVariables(fixture.As(t.Context(), user), req)
			return err
		}
		set := func(value string) {
			fixture.WantStatus(t, change("anna", &skepv1.SetVariablesRequest{Set: map[string]string{"A": value}}), codes.OK, "")
		}
		restore := &skepv1.SetVariablesRequest{Restore: []string{"A"}}
		set("2")
		fixture.WantStatus(t, change("anna", restore), codes.FailedPrecondition, "variable A of stack shop has no previous value…")
		set("3")
		if change("bert", restore) == nil {
			t.Error("another team restores a variable")
		}
		fixture.WantStatus(t, change("anna", restore), codes.OK, "")
		if v := variables.Records().Get(state.View(), "shop"); v.GetValues()["A"] != "2" {
			t.Errorf("got %v", v)
		}
	})
}
