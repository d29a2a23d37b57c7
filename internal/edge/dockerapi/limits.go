package dockerapi

import (
	"context"
	"net/http"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
)

// maxLimitRequest bounds the body of a request to limit a stack.
const maxLimitRequest = 4 << 10

// routeLimits adds the endpoints for the resource limits of stacks.
func (a *API) routeLimits() {
	a.router.Handle("GET", "/skep/v1/limits", func(w http.ResponseWriter, r *http.Request) error {
		return answer(w, r, a.manager.Limits, func(ctx context.Context, c skepv1.LimitsClient) (proto.Message, error) {
			return c.ListLimits(ctx, new(skepv1.ListLimitsRequest))
		})
	})
	a.router.Handle("POST", "/skep/v1/limits", func(w http.ResponseWriter, r *http.Request) error {
		req := new(skepv1.SetLimitRequest)
		if err := readMessage(w, r, maxLimitRequest, req); err != nil {
			return err
		}
		setObject(r, req.GetStack())
		return answer(w, r, a.manager.Limits, func(ctx context.Context, c skepv1.LimitsClient) (proto.Message, error) {
			return c.SetLimit(ctx, req)
		})
	})
	a.router.Handle("DELETE", "/skep/v1/limits/{name}", func(w http.ResponseWriter, r *http.Request) error {
		return answer(w, r, a.manager.Limits, func(ctx context.Context, c skepv1.LimitsClient) (proto.Message, error) {
			return c.RemoveLimit(ctx, &skepv1.RemoveLimitRequest{Stack: r.PathValue("name")})
		})
	})
}
