package dockerapi

import (
	"context"
	"net/http"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/labels"
	"github.com/skep-dev/skep/internal/core/policy"
	"github.com/skep-dev/skep/internal/core/ports"
)

// maxRuleRequest bounds the body of a request to change the rules for services.
const maxRuleRequest = 1 << 20

// routePolicies adds the endpoints for the admission rules of services.
func (a *API) routePolicies() {
	a.router.Handle("GET", "/skep/v1/policies", func(w http.ResponseWriter, r *http.Request) error {
		return answer(w, r, a.manager.Policies, func(ctx context.Context, c skepv1.PoliciesClient) (proto.Message, error) {
			list, err := c.ListPolicies(ctx, new(skepv1.ListPoliciesRequest))
			if err != nil {
				return nil, err
			}
			return list, a.addRootUsers(r, list)
		})
	})
	a.router.Handle("POST", "/skep/v1/policies", func(w http.ResponseWriter, r *http.Request) error {
		req := new(skepv1.ChangePoliciesRequest)
		if err := readMessage(w, r, maxRuleRequest, req); err != nil {
			return err
		}
		return answer(w, r, a.manager.Policies, func(ctx context.Context, c skepv1.PoliciesClient) (proto.Message, error) {
			list, err := c.ChangePolicies(ctx, req)
			if err != nil {
				return nil, err
			}
			return list, a.addRootUsers(r, list)
		})
	})
}

// ruleWarnings reports labels that have no effect, and rule violations that do not block admission. Old is the
// service before an update, nil for a new one. The leader has already decided, so this manager's replica is recent
// enough.
func (a *API) ruleWarnings(old, spec *api.ServiceSpec) []string {
	warnings := labels.ServiceWarnings(spec)
	cursor, err := a.manager.Follow()
	if err != nil {
		return warnings
	}
	warnings = append(warnings, ports.AbsentWarnings(cursor.Snapshot(), spec)...)
	return append(warnings, policy.Warnings(spec.GetAnnotations().GetName(), policy.Of(cursor.Snapshot()).Check(old, spec))...)
}
