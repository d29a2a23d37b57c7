package stacks_test

import (
	"crypto/rand"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/stacks"
	"github.com/skep-dev/skep/internal/control/features/stackvariables"
	"github.com/skep-dev/skep/internal/core/release/variables"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// Without the mark, a deployment with an admin's rights would take a default in place of the admin's value.
func TestPurgeRemembersThatAnOperatorRemovedAnAdminsVariable(t *testing.T) {
	_, _, state := fixture.Teams(t)
	set := &skepv1.SetVariablesRequest{Stack: "shop", Set: map[string]string{"A": "1"}}
	_, err := stackvariables.New(state, rand.Reader).SetVariables(t.Context(), set)
	fixture.WantStatus(t, err, codes.OK, "")
	server, forget := stacks.New(state, nil), &skepv1.ForgetStackRequest{Stack: "shop"}

	_, err = server.ForgetStack(fixture.As(t.Context(), "anna"), forget)
	fixture.WantStatus(t, err, codes.OK, "")
	left := variables.Records().Get(state.View(), "shop")
	if len(left.GetValues())+len(left.GetPrevious()) > 0 || !left.GetAuthors()["A"].GetOverridesAdmin() {
		t.Errorf("after an operator's purge: %v", left)
	}

	_, err = server.ForgetStack(t.Context(), forget)
	if left := variables.Records().Get(state.View(), "shop"); err != nil || left != nil {
		t.Errorf("after an admin's purge: %v, %v", left, err)
	}
}
