package server_test

import (
	"errors"
	"net/http"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	skepclient "github.com/skep-dev/skep/client"
)

func TestOnlyMountablePathsAreFound(t *testing.T) {
	s := newTeams(t)
	request := func(path string) *skepv1.FindHostPathsRequest {
		return &skepv1.FindHostPathsRequest{Paths: []string{path}, Services: []string{"shop_web"}}
	}
	wantDenied := func(_ *skepv1.FindHostPathsResponse, err error) {
		t.Helper()
		if failure, ok := errors.AsType[*skepclient.Error](err); !ok || failure.StatusCode != http.StatusForbidden {
			t.Errorf("not denied: %v", err)
		}
	}
	must[*skepv1.ListPoliciesResponse](t)(s.skep.ChangePolicies(t.Context(),
		&skepv1.ChangePoliciesRequest{Set: []*skepv1.RuleSetting{{Rule: "no-bind-mounts", Values: []string{"/srv"}}}}))
	wantDenied(s.skep.FindHostPaths(s.as("anna"), request("/srv/shop")))
	wantDenied(s.skep.FindHostPaths(t.Context(), request("/srv/../opt")))
	if found, err := s.skep.FindHostPaths(t.Context(), request("/srv/shop")); err != nil || len(found.GetUnanswered()) == 0 {
		t.Errorf("an allowed path: %v, %v", found, err)
	}
}
