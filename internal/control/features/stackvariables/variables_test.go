package stackvariables_test

import (
	"crypto/rand"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/stackvariables"
	"github.com/skep-dev/skep/internal/core/feature"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// An operator of shop can name any number of stacks that begin with shop_.
func TestVariablesOfATeamAreBounded(t *testing.T) {
	_, _, state := fixture.Teams(t)
	fixture.RaiseLevel(t, state, feature.LevelSafeguards)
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
	fixture.WantStatus(t, change("bert", &skepv1.SetVariablesRequest{Stack: "blog", Set: large}), codes.OK, "")
	fixture.WantStatus(t, change("anna", &skepv1.SetVariablesRequest{Stack: "shop_0", Remove: []string{"A"}}), codes.OK, "")
	fixture.WantStatus(t, change("anna", next), codes.OK, "")
}
