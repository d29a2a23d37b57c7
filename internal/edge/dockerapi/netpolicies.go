package dockerapi

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/reach"
	"github.com/skep-dev/skep/internal/core/stackname"
)

// maxPolicyRequest bounds the body of a request to change network policies.
const maxPolicyRequest = 1 << 20

// routeNetPolicies adds the endpoints for closed networks and egress policies.
func (a *API) routeNetPolicies() {
	a.router.Handle("GET", "/skep/v1/networks/policies", func(w http.ResponseWriter, r *http.Request) error {
		return answer(w, r, a.manager.NetPolicies, func(ctx context.Context, c skepv1.NetPoliciesClient) (proto.Message, error) {
			return c.ListNetPolicies(ctx, new(skepv1.ListNetPoliciesRequest))
		})
	})
	a.router.Handle("POST", "/skep/v1/networks/policies", func(w http.ResponseWriter, r *http.Request) error {
		req := new(skepv1.ChangeNetPoliciesRequest)
		if err := readMessage(w, r, maxPolicyRequest, req); err != nil {
			return err
		}
		setObject(r, strings.Join(slices.Concat(req.GetClose(), req.GetOpen()), ","))
		return answer(w, r, a.manager.NetPolicies, func(ctx context.Context, c skepv1.NetPoliciesClient) (proto.Message, error) {
			return c.ChangeNetPolicies(ctx, req)
		})
	})
	a.router.Handle("GET", "/skep/v1/networks/reach", func(w http.ResponseWriter, r *http.Request) error {
		q := r.URL.Query()
		return answer(w, r, a.manager.NetPolicies, func(ctx context.Context, c skepv1.NetPoliciesClient) (proto.Message, error) {
			return c.ExplainReach(ctx, &skepv1.ExplainReachRequest{From: q.Get("from"), To: q.Get("to")})
		})
	})
}

// reachWarnings warns of unknown services in the label skep.reach. For a new service it skips those of the same
// stack, which the next requests may create.
func reachWarnings(ctx context.Context, c api.ControlClient, spec *api.ServiceSpec, fresh bool) (out []string) {
	a := spec.GetAnnotations()
	stack := stackname.OfService(a)
	sources, err := reach.ParseSources(a.GetLabels()[model.ReachLabel], stack)
	if err != nil {
		return nil // the service is refused for it
	}
	for _, s := range sources {
		if s.Service == "" || fresh && stackname.Contains(stack, s.Service) {
			continue
		}
		found, err := c.ListServices(ctx, &api.ListServicesRequest{Filters: &api.ListServicesRequest_Filters{Names: []string{s.Service}}})
		if err == nil && len(found.GetServices()) == 0 {
			out = append(out, fmt.Sprintf("label %s lets the service %s in, but there is none of this name yet", model.ReachLabel, s.Service))
		}
	}
	return out
}
