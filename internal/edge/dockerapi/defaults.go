package dockerapi

import (
	"context"
	"net/http"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
)

// maxDefaultsRequest bounds the body of a request to change defaults.
const maxDefaultsRequest = 4 << 10

// routeDefaults adds the endpoints for the default security options of containers.
func (a *API) routeDefaults() {
	a.router.Handle("GET", "/skep/v1/defaults", func(w http.ResponseWriter, r *http.Request) error {
		return answer(w, r, a.manager.Defaults, func(ctx context.Context, c skepv1.DefaultsClient) (proto.Message, error) {
			return c.ListDefaults(ctx, new(skepv1.ListDefaultsRequest))
		})
	})
	a.router.Handle("POST", "/skep/v1/defaults", func(w http.ResponseWriter, r *http.Request) error {
		req := new(skepv1.ChangeDefaultsRequest)
		if err := readMessage(w, r, maxDefaultsRequest, req); err != nil {
			return err
		}
		return answer(w, r, a.manager.Defaults, func(ctx context.Context, c skepv1.DefaultsClient) (proto.Message, error) {
			return c.ChangeDefaults(ctx, req)
		})
	})
}
