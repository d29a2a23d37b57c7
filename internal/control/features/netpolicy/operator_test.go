package netpolicy_test

import (
	"crypto/rand"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/control/features/netpolicy"
	"github.com/skep-dev/skep/internal/core/network/netspec"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

// TestTeamClosesItsNetwork: an operator of a team closes the team's networks, and changes nothing else.
func TestTeamClosesItsNetwork(t *testing.T) {
	anna, _, state := fixture.Teams(t)
	p := netpolicy.New(state, rand.Reader)
	network := func() *api.Network {
		s, err := state.Read(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return s.Network("w1")
	}
	own := []string{"shop_default"}
	for _, c := range []struct {
		req    *skepv1.ChangeNetPoliciesRequest
		code   codes.Code
		closed bool
	}{
		{&skepv1.ChangeNetPoliciesRequest{Close: []string{"blog_default"}}, codes.NotFound, false},
		{&skepv1.ChangeNetPoliciesRequest{Close: []string{"shop_default", "proxy"}}, codes.PermissionDenied, false},
		{&skepv1.ChangeNetPoliciesRequest{CloseAll: true}, codes.PermissionDenied, false},
		{&skepv1.ChangeNetPoliciesRequest{Close: own, Outward: []*skepv1.OutwardRule{{Rule: "all"}}}, codes.PermissionDenied, false},
		{&skepv1.ChangeNetPoliciesRequest{Close: own, DryRun: true}, codes.OK, false},
		{&skepv1.ChangeNetPoliciesRequest{Close: own}, codes.OK, true},
		{&skepv1.ChangeNetPoliciesRequest{Open: own}, codes.PermissionDenied, true},
	} {
		resp, err := p.ChangeNetPolicies(anna, c.req)
		if status.Code(err) != c.code || netspec.Closed(network()) != c.closed || err == nil && !resp.GetNetworks()[0].GetClosed() {
			t.Errorf("%v: %v, %v; closed is %t", c.req, resp, err, netspec.Closed(network()))
		}
	}
}
